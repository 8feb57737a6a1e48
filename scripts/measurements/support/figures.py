"""The README's tables and chart, derived from the tables of the performance page."""

import re
from collections.abc import Iterator, Mapping

from .chart import Row, scale_out_chart

# The beginnings of the page's commands.
SCALE_OUT, UPLINKS = "scale-out", "compare --uplink-mbit"
DISTANT, SUSTAINED, SHORT = "compare --round-trip-ms", "compare --no-nats", "compare --postgres"
H2LOAD = "compare --h2load"
# For each table's header in the README: a row's labels, its command, and its first cells there.
FIGURES = {
    "| conditions | requests | Ranch / etcd |": [
        ("0.16 cores per node | writes", SCALE_OUT, "writes 3"),
        ("0.16 cores per node | reads", SCALE_OUT, "reads 3"),
        ("0.16 cores per node, nine nodes | writes", SCALE_OUT, "writes 9"),
        ("0.16 cores per node, nine nodes | reads", SCALE_OUT, "reads 9"),
        ("40 ms, 10 Mbit/s uplinks | 4 KiB writes, one tenant", UPLINKS, "writes 1 prose"),
        ("40 ms, 10 Mbit/s uplinks | 4 KiB writes, ten tenants", UPLINKS, "writes 10 prose"),
        (
            "40 ms, 10 Mbit/s uplinks | 4 KiB writes of random data, one tenant",
            UPLINKS,
            "writes 1 random",
        ),
        ("40 ms | writes", DISTANT, "writes"),
        ("40 ms | reads", DISTANT, "reads"),
    ],
    "| on loopback | Ranch / etcd | Ranch / PostgreSQL | Ranch / NATS "
    "| Ranch / NATS without fsync |": [
        ("sustained writes, 64 clients", SUSTAINED, "writes"),
        ("burst of writes, 64 clients", SHORT, "writes 64"),
        ("writes, one client", SHORT, "writes 1"),
        ("reads, 64 clients", SHORT, "reads 64"),
        ("reads, 64 clients of h2load", H2LOAD, "reads"),
        ("reads, one client", SHORT, "reads 1"),
    ],
}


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
    for header, figures in FIGURES.items():
        lines = [header, "|---" * len(_cells(header)) + "|"]
        for labels, command, first_cells in figures:
            row = _row(outputs, command, first_cells)
            ratios = (row.get(it, "not measured") for it in _cells(header) if "/" in it)
            lines.append(f"| {labels} | {' | '.join(ratios)} |")
        readme, count = re.subn(rf"{re.escape(header)}(\n\|.*)*", "\n".join(lines), readme)
        if not count:
            raise LookupError(f"the README lacks the table `{header}`")
    return readme, scale_out_chart(list(_rows(outputs, SCALE_OUT)))
