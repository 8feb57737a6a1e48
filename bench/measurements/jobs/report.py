"""The tables of results."""

from collections.abc import Mapping, Sequence
from statistics import median
from typing import NamedTuple

from measurements.support.common import row, spread, table

from .catalogue import INTERFACES, Job
from .inputs import Inputs
from .meter import Cost

# A figure above one of these limits is bold.
RATIO_MAX, GROWTH_MAX = 12, 15


class Sizes(NamedTuple):
    """A job's costs in one round."""

    small: Cost
    large: Cost


# By job and client, one element for each round. A client that has failed is absent.
Results = Mapping[tuple[str, str], Sequence[Sizes]]


def _number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}" if value >= 10 else f"{value:.2g}"  # noqa: PLR2004


def _marked(value: float, limit: float, pattern: str) -> str:
    text = pattern.format(_number(value))
    return f"**{text}**" if value > limit else text


def _growths(rounds: Sequence[Sizes]) -> list[float]:
    return [it.large.ms / it.small.ms for it in rounds]


def _ratios(ours: Sequence[Sizes], theirs: Sequence[Sizes]) -> list[float]:
    return [a.large.ms / b.large.ms for a, b in zip(ours, theirs, strict=True)]


def cell(ours: Sequence[Sizes] | None, theirs: Sequence[Sizes] | None) -> str:
    """Format the medians of the ratio to the peer, CPU time, growth and memory."""
    if not (ours and theirs):
        return "failed"
    ratio = _marked(median(_ratios(ours, theirs)), RATIO_MAX, "{}×")
    growth = _marked(median(_growths(ours)), GROWTH_MAX, "↑{}")
    ms = _number(median(it.large.ms for it in ours))
    mib = median(it.large.client_mib + it.large.added_mib for it in ours)
    return f"{ratio} ({ms} ms, {growth}, {mib:,.0f} MiB)"


def print_summary(jobs: list[Job], interfaces: list[str], inputs: Inputs, results: Results) -> None:
    """Print a row for each job, and a column for each interface."""
    table(f"{inputs.count:,} notes", "peer, ms", *(INTERFACES[it] for it in interfaces))
    for job in jobs:
        peers = (
            f"{peer} {_number(median(it.large.ms for it in results[job.name, peer]))}"
            for peer in job.peers.split()
            if (job.name, peer) in results
        )
        cells = (
            cell(results.get((job.name, it)), results.get((job.name, job.peer(it))))
            if it in job.interfaces.split()
            else ""
            for it in interfaces
        )
        row(job.title.format_map(vars(inputs)), ", ".join(peers), *cells)


def print_details(jobs: list[Job], results: Results) -> None:
    """Print a row for each job and client, with the ranges of the rounds."""
    times = "small, ms", "large, ms", "client, ms", "storage, ms", "growth", "ratio to the peer"
    table("job", "client", *times, "client, MiB", "servers, MiB", "added, MiB")
    by_name = {job.name: job for job in jobs}
    for (name, client), rounds in results.items():
        theirs = client in INTERFACES and results.get((name, by_name[name].peer(client)))
        large = [it.large for it in rounds]
        row(
            name,
            client,
            _number(median(it.small.ms for it in rounds)),
            spread([it.ms for it in large], 1),
            _number(median(1000 * it.client_s for it in large)),
            _number(median(1000 * it.storage_s for it in large)),
            spread(_growths(rounds), 1),
            spread(_ratios(rounds, theirs), 1) if theirs else "",
            round(median(it.client_mib for it in large)),
            round(median(it.servers_mib for it in large)),
            round(median(it.added_mib for it in large)),
        )
