"""Confidence intervals for ratios that were measured in independent rounds."""

import math
from collections.abc import Sequence
from statistics import fmean, stdev

# Student's t for two-sided intervals of 95 %, from two rounds on. The last value errs on the wide
# side for more rounds.
T_VALUES = [12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23, 2.20, 2.18, 2.16, 2.14]


def ratio_with_interval(ratios: Sequence[float]) -> str:
    """Format the geometric mean and its interval, in bold if the interval excludes 1."""
    if len(ratios) == 1:
        return f"{ratios[0]:.3f} (one round)"
    logs = [math.log(it) for it in ratios]
    t = T_VALUES[min(len(logs) - 2, len(T_VALUES) - 1)]
    mean, margin = fmean(logs), t * stdev(logs) / math.sqrt(len(logs))
    middle, low, high = (f"{math.exp(mean + it):.3f}" for it in (0, -margin, margin))
    text = f"{middle} ({low} to {high})"
    return f"**{text}**" if abs(mean) > margin else text
