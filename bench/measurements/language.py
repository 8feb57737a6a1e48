"""Draw a random sample of comments or sentences, to count those that need a second reading.

The script does not judge. Read each item once, and count it if you had to read it again or guess
what it refers to. A comment is printed with the next line of code, and a sentence with the one
before it in brackets. Tables, code, generated pages and the changelog are left out.
"""

import random
import re
import subprocess
from argparse import ArgumentParser
from collections.abc import Iterator
from pathlib import Path

from .support.common import add_count

ROOT = Path(__file__).resolve().parents[2]
LEFT_OUT = (
    "CHANGELOG.md",
    "docs/SUMMARY.md",
    "docs/reference/commands.md",
    "docs/reference/settings.md",
)


def files(pattern: str) -> Iterator[tuple[str, str]]:
    """Return the path and text of each file in git that matches a pattern."""
    paths = subprocess.check_output(["git", "ls-files", pattern], cwd=ROOT, text=True).split()
    return ((path, (ROOT / path).read_text()) for path in paths if path not in LEFT_OUT)


def comments() -> Iterator[str]:
    """Return all comments of the Rust code."""
    for path, text in files("*.rs"):
        for found in re.finditer(r"((?:^ *//.*\n)+)(.*)", text, re.MULTILINE):
            words = re.sub(r"^ *//[/!]?", "", found[1], flags=re.MULTILINE).split()
            yield f"{path}: {' '.join(words)} ⟶ {found[2].strip()}"


def sentences() -> Iterator[str]:
    """Return all sentences of the documents."""
    for path, text in files("*.md"):
        prose = re.sub(r"```[\s\S]*?```|^ *[|#<].*", "", text, flags=re.MULTILINE)
        previous = ""
        for paragraph in re.split(r"\n\s*\n|\n *(?:-|\d+\.) ", prose):
            line = re.sub(r"\]\([^)]*\)", "]", " ".join(paragraph.split()))
            for sentence in re.split(r"(?<=\.) (?=[A-Z`\[*(])", line):
                if " " in sentence:
                    yield f"{path}: [{previous}] {sentence}"
                    previous = sentence


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument("kind", choices=["comments", "sentences"])
    add_count(parser, "--seed", 1, "the seed of the sample")
    add_count(parser, "--size", 100, "the size of the sample")


def main(kind: str, seed: int, size: int) -> None:
    """Print the sample."""
    items = list(comments() if kind == "comments" else sentences())
    sample = random.Random(seed).sample(items, min(size, len(items)))
    for number, item in enumerate(sample, 1):
        print(number, item)
    print(f"{len(sample):,} of {len(items):,} {kind}")
