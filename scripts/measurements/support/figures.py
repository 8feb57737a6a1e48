"""The README's table and chart, derived from the tables of the performance page."""

import re
from collections.abc import Iterator, Mapping

from .chart import Row, scale_out_chart

# The beginnings of the page's commands.
SCALE_OUT, H2LOAD = "scale-out", "compare --h2load"
SUSTAINED, SHORT = "compare --no-nats", "compare --postgres"
# The header of the README's table.
HEADER = "| requests | Ranch / etcd | Ranch / PostgreSQL |"
# Each row's label, its command, and its first cells in that command's table.
FIGURES = [
    ("sustained writes of prose, 64 clients", SUSTAINED, "writes prose"),
    ("sustained writes of random bytes, 64 clients", SUSTAINED, "writes random"),
    ("writes, one client", SHORT, "writes 1"),
    ("reads, 64 h2load clients", H2LOAD, "reads"),
    ("reads, one client", SHORT, "reads 1"),
]


def _cells(line: str) -> list[str]:
    return [cell.strip() for cell in line.split("|")[1:-1]]


def _rows(outputs: Mapping[str, str], command: str) -> Iterator[Row]:
    """Parse the first table of the first command that begins with these words."""
    output = next((text for words, text in outputs.items() if words.startswith(command)), "")
    lines = list(map(_cells, output.strip().partition("\n\n")[0].splitlines()))
    return (dict(zip(lines[0], cells, strict=True)) for cells in lines[2:])


def _row(outputs: Mapping[str, str], command: str, first_cells: str) -> Row:
    for row in _rows(outputs, command):
        if " ".join(row.values()).startswith(f"{first_cells} "):
            return row
    raise LookupError(f"the performance page lacks the row `{first_cells}` of `{command}`")


def derive(outputs: Mapping[str, str], readme: str) -> tuple[str, str]:
    """Make the README and the chart from each command's tables, or raise a LookupError."""
    lines = [HEADER, "|---" * len(_cells(HEADER)) + "|"]
    for label, command, first_cells in FIGURES:
        row = _row(outputs, command, first_cells)
        ratios = (row.get(it, "not measured") for it in _cells(HEADER)[1:])
        lines.append(f"| {label} | {' | '.join(ratios)} |")
    readme, count = re.subn(rf"{re.escape(HEADER)}(\n\|.*)*", "\n".join(lines), readme)
    if not count:
        raise LookupError(f"the README lacks the table `{HEADER}`")
    return readme, scale_out_chart(list(_rows(outputs, SCALE_OUT)))
