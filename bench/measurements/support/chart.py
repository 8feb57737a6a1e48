"""Charts as SVG, in colours that are readable on both light and dark backgrounds."""

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import count

COLOURS = {"Ranch": "#2f81f7", "etcd": "#c97b2a"}
LINE_COLOURS = {"nodes": "#2f81f7", "router": "#c97b2a", "syncs": "#2da44e", "backups": "#a371f7"}
TEXT_COLOUR = "#768390"
# In pixels.
PANEL_WIDTH, HEIGHT, MARGIN, AXIS_Y, BAR_WIDTH, BAR_HEIGHT_MAX = 380, 260, 16, 200, 48, 145
LINE_HEIGHT_MAX = 130
# The cells of a table's row, by their headings.
Row = Mapping[str, str]
# Values by minute.
Points = Mapping[float, float]


def _text(x: float, y: float, text: str, attributes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}"{attributes}>{text}</text>'


def _box(x: float, y: float, width: float, height: float, colour: str) -> str:
    return f'<path d="M{x:.0f} {y:.0f}h{width:.0f}v-{height:.0f}h-{width:.0f}z" fill="{colour}"/>'


def _legend(x: float, y: float, name: str, colour: str) -> list[str]:
    return [_box(x, y + 1, 12, 12, colour), _text(x + 18, y, name, ' text-anchor="start"')]


def _svg(height: int, parts: Sequence[str]) -> str:
    style = f'font-family="sans-serif" font-size="13" text-anchor="middle" fill="{TEXT_COLOUR}"'
    size = f'width="{2 * PANEL_WIDTH}" viewBox="0 0 {2 * PANEL_WIDTH} {height}"'
    start = f'<svg xmlns="http://www.w3.org/2000/svg" {size} {style}>'
    return "\n".join([start, *parts, "</svg>\n"])


def _median(cell: str) -> int:
    return int(cell.partition(" ")[0].replace(",", ""))


def _panel(left: int, title: str, rows: Sequence[Row]) -> Iterator[str]:
    width = PANEL_WIDTH - 2 * MARGIN
    scale = BAR_HEIGHT_MAX / max(_median(row[name]) for row in rows for name in COLOURS)
    yield _text(left + width / 2, 20, title, ' font-size="15" font-weight="bold"')
    yield _box(left, AXIS_Y + 1, width, 1, TEXT_COLOUR)
    for number, row in enumerate(rows):
        middle = left + width * (number + 0.5) / len(rows)
        yield _text(middle, AXIS_Y + 20, f"{row['nodes']} nodes")
        for x, name in zip((middle - BAR_WIDTH - 1, middle + 1), COLOURS, strict=True):
            rate = _median(row[name])
            yield _box(x, AXIS_Y, BAR_WIDTH, rate * scale, COLOURS[name])
            yield _text(x + BAR_WIDTH / 2, AXIS_Y - rate * scale - 6, f"{rate:,}")


def scale_out_chart(rows: Sequence[Row]) -> str:
    """Draw the median rates of `scale-out`."""
    parts: list[str] = []
    for number, mode in enumerate(["writes", "reads"]):
        rates = [row for row in rows if row.get("per second") == mode]
        parts += _panel(number * PANEL_WIDTH + MARGIN, f"{mode.capitalize()} per second", rates)
    for x, name in zip((PANEL_WIDTH - 70, PANEL_WIDTH + 15), COLOURS, strict=True):
        parts += _legend(x, HEIGHT - 10, name, COLOURS[name])
    return _svg(HEIGHT, parts)


def _line_panel(top: int, title: str, lines: Mapping[str, Points], end: float) -> Iterator[str]:
    left, width, bottom = 3 * MARGIN, 2 * PANEL_WIDTH - 4 * MARGIN, top + 30 + LINE_HEIGHT_MAX
    highest = max(value for points in lines.values() for value in points.values())
    steps = (digit * 10**power for power in count() for digit in (1, 2, 5))
    step = next(it for it in steps if highest <= 5 * it)
    limit = step * math.ceil(highest / step)
    yield _text(PANEL_WIDTH, top + 20, title, ' font-size="15" font-weight="bold"')
    for value in range(0, limit + 1, step):
        y = bottom - LINE_HEIGHT_MAX * value / limit
        yield _box(left, y + 1, width, 1, TEXT_COLOUR + ("40" if value else ""))
        yield _text(left - 6, y + 5, f"{value:,}", ' text-anchor="end"')
    for minute in range(0, int(end) + 1, 15 * math.ceil(end / 150)):
        yield _text(left + width * minute / end, bottom + 18, str(minute))
    for name, points in lines.items():
        path = " ".join(
            f"{left + width * minute / end:.0f},{bottom - LINE_HEIGHT_MAX * value / limit:.0f}"
            for minute, value in points.items()
        )
        colour = next(it for kind, it in LINE_COLOURS.items() if kind.startswith(name.split()[0]))
        yield f'<polyline points="{path}" fill="none" stroke="{colour}"/>'


def endurance_chart(panels: Mapping[str, Mapping[str, Points]], end: float) -> str:
    """Draw a panel for each title, with a line for each process or folder, up to a minute."""
    parts: list[str] = []
    top = 0
    for title, lines in panels.items():
        parts += _line_panel(top, title[0].upper() + title[1:], lines, end)
        top += LINE_HEIGHT_MAX + 60
    parts.append(_text(PANEL_WIDTH, top + 6, "minutes"))
    for number, (name, colour) in enumerate(LINE_COLOURS.items()):
        parts += _legend(PANEL_WIDTH - 175 + 95 * number, top + 32, name, colour)
    return _svg(top + 42, parts)
