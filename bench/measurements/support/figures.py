"""The README's table and chart, derived from the tables of the performance page.

If a command measures several loads, the README shows the one that is least favourable to Ranch.
"""

import re
from collections.abc import Iterator, Mapping, Sequence

from .chart import Row, scale_out_chart

# The beginnings of the page's commands.
SCALE_OUT, H2LOAD = "scale-out", "compare --h2load"
SUSTAINED, SHORT = "writes --sustained", "compare --postgres"
FIXED = "writes --etcd"
# The header of the README's table.
HEADER = "| requests | Ranch / etcd | Ranch / PostgreSQL |"
# Each row's label, its command, and the cells that select rows in that command's tables.
FIGURES = [
    ("writes, one client", SHORT, {"per second": "writes", "clients": "1"}),
    ("reads, 64 h2load clients", H2LOAD, {"per second": "reads"}),
    ("reads, one client", SHORT, {"per second": "reads", "clients": "1"}),
]
NUMBER = re.compile(r"[\d.]+")


def _cells(line: str) -> list[str]:
    return [cell.strip() for cell in line.split("|")[1:-1]]


def _rows(outputs: Mapping[str, str], command: str, cells: Row) -> Iterator[Row]:
    """Find the rows with these cells, below the first command that begins with these words."""
    output = next((text for words, text in outputs.items() if words.startswith(command)), "")
    for table in output.strip().split("\n\n"):
        lines = list(map(_cells, table.splitlines()))
        rows = (dict(zip(lines[0], each, strict=True)) for each in lines[2:])
        yield from (row for row in rows if cells.items() <= row.items())


def _median(cell: str) -> float:
    return float(cell.partition(" ")[0])


def _lowest(rows: Sequence[Row], column: str) -> str:
    return min((it[column] for it in rows if column in it), key=_median, default="not measured")


def _inverse(cell: str) -> str:
    """Turn a ratio of latencies and its range into a ratio of speeds."""
    middle, *ends = (1 / float(it) for it in NUMBER.findall(cell))
    inverses = iter([middle, *reversed(ends)])
    return NUMBER.sub(lambda _: f"{next(inverses):.2f}", cell)


def _sustained(outputs: Mapping[str, str]) -> Iterator[str]:
    """Make the line for writes that include compactions."""
    if rows := list(_rows(outputs, SUSTAINED, {"Ranch divided by": "etcd"})):
        yield f"| sustained writes, 64 clients | {_lowest(rows, 'rate')} | not measured |"


def _latencies(outputs: Mapping[str, str]) -> Iterator[str]:
    """Make the lines for a fixed rate, at which only the latencies can differ."""
    rows = list(_rows(outputs, FIXED, {"load": "fixed", "Ranch divided by": "etcd"}))
    for column in ("median", "p99") if rows else ():
        cell = min((_inverse(it[column]) for it in rows), key=_median)
        yield f"| writes at a fixed rate, inverse of the {column} latency | {cell} | not measured |"


def _chart_rows(outputs: Mapping[str, str]) -> list[Row]:
    """Choose one load for each mode and number of nodes."""
    loads: dict[tuple[str, str], list[Row]] = {}
    for mode in ("writes", "reads"):
        for row in _rows(outputs, SCALE_OUT, {"per second": mode}):
            loads.setdefault((mode, row["nodes"]), []).append(row)
    return [min(rows, key=lambda it: _median(it["Ranch / etcd"])) for rows in loads.values()]


def derive(outputs: Mapping[str, str], readme: str) -> tuple[str, str]:
    """Make the README and the chart from each command's tables, or raise a LookupError."""
    lines = [HEADER, "|---" * len(_cells(HEADER)) + "|"]
    lines += _sustained(outputs)
    for label, command, cells in FIGURES:
        if not (rows := list(_rows(outputs, command, cells))):
            raise LookupError(f"the performance page lacks the row for `{label}` of `{command}`")
        lines.append(f"| {label} | {' | '.join(_lowest(rows, it) for it in _cells(HEADER)[1:])} |")
    lines += _latencies(outputs)
    readme, count = re.subn(rf"{re.escape(HEADER)}(\n\|.*)*", "\n".join(lines), readme)
    if not count:
        raise LookupError(f"the README lacks the table `{HEADER}`")
    return readme, scale_out_chart(_chart_rows(outputs))
