"""Regenerate the tables of docs/reference/performance.md, and from them the README's figures.

Runs each block of the page that has a command of this program, and replaces the tables after the
block with the output. It saves the page after each command. If a command fails, its tables stay,
and the other commands still run.

A selection is a heading, such as `"Distant machines"`, or the beginning of commands in whole words,
such as `"compare --h2load"`. Omit a leading `repeat`. Commands that need COLLECTIONS run only if it
is set, or if selected.
"""

import os
import re
import subprocess
import sys
import time
from argparse import ArgumentParser
from pathlib import Path

from .support.figures import derive

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs/reference/performance.md"
README, CHART = ROOT / "README.md", ROOT / "docs/pictures/scale-out.svg"
# A command, and the tables that follow it.
BLOCK = re.compile(
    r"```sh\n(?P<command>scripts/measure (?:repeat )?(?P<words>[^`]*))```\n"
    r"(?P<tables>(?:\n(?:\|.*\n)+)*)"
)


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument("selections", metavar="SELECTION", nargs="*", help="only these parts")
    meaning = "measure nothing; only write or check the README's table and chart"
    parser.add_argument("--figures", choices=["write", "check"], help=meaning)


def update_figures(*, only_checks: bool = False) -> str | None:
    """Bring the README and its chart in line with the page. Return the problem, if any."""
    outputs = {it["words"]: it["tables"] for it in BLOCK.finditer(PAGE.read_text())}
    try:
        texts = derive(outputs, README.read_text())
    except LookupError as error:
        return f"cannot generate the README's figures: {error}"
    for file, text in zip((README, CHART), texts, strict=True):
        if not only_checks:
            file.write_text(text)
        elif not file.exists() or file.read_text() != text:
            return f"{file.name} differs from the page: run `scripts/measure page --figures write`"
    empty = (words.strip() for words, tables in outputs.items() if not tables)
    return next((f"the performance page lacks the table of `{it}`" for it in empty), None)


def regenerate(command: str) -> bool:
    """Replace the tables of one command, and tell whether it has succeeded."""
    print(command, end="", file=sys.stderr)
    began = time.monotonic()
    run = subprocess.run(
        ["bash", "-uc", command], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False
    )
    print(f"{run.stdout}\ntook {time.monotonic() - began:.0f} s\n", file=sys.stderr)
    if run.returncode:
        return False
    # The page may have been edited meanwhile.
    text = PAGE.read_text()
    start, end = next(it.span("tables") for it in BLOCK.finditer(text) if it["command"] == command)
    PAGE.write_text(f"{text[:start]}\n{run.stdout.strip()}\n{text[end:]}")
    if problem := update_figures():
        print(problem, file=sys.stderr)
    return True


def selects(selection: str, block: re.Match[str]) -> bool:
    """Tell whether a selection is a block's section or subsection, or begins its command."""
    section = block.string[: block.start()].rpartition("\n## ")[2]
    headings = (it.partition("\n")[0] for it in (section, section.rpartition("\n### ")[2]))
    words = selection.split()
    return selection in headings or block["words"].split()[: len(words)] == words


def main(selections: list[str], figures: str | None) -> None:
    """Run the commands in the order of the page."""
    if figures:
        sys.exit(update_figures(only_checks=figures == "check"))
    blocks = list(BLOCK.finditer(PAGE.read_text()))
    if unknown := [it for it in selections if not any(selects(it, block) for block in blocks)]:
        sys.exit(f"the page has no table of {', '.join(unknown)}")
    if not (selections or "COLLECTIONS" in os.environ):
        blocks = [block for block in blocks if "$COLLECTIONS" not in block["command"]]
    chosen = (block for block in blocks if any(selects(it, block) for it in selections or [""]))
    if failed := [block["command"] for block in chosen if not regenerate(block["command"])]:
        sys.exit(f"these commands have failed, and keep their tables:\n{''.join(failed)}".strip())
