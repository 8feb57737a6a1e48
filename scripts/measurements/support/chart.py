"""Bar charts as SVG, in colours that are readable on both light and dark backgrounds."""

from collections.abc import Iterator, Mapping, Sequence

COLOURS = {"Ranch": "#2f81f7", "etcd": "#c97b2a"}
TEXT_COLOUR = "#768390"
# In pixels.
PANEL_WIDTH, HEIGHT, MARGIN, AXIS_Y, BAR_WIDTH, BAR_HEIGHT_MAX = 380, 260, 16, 200, 48, 145
# The cells of a table's row, by their headings.
Row = Mapping[str, str]


def _text(x: float, y: float, text: str, attributes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}"{attributes}>{text}</text>'


def _box(x: float, y: float, width: float, height: float, colour: str) -> str:
    return f'<path d="M{x:.0f} {y:.0f}h{width:.0f}v-{height:.0f}h-{width:.0f}z" fill="{colour}"/>'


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
    style = f'font-family="sans-serif" font-size="13" text-anchor="middle" fill="{TEXT_COLOUR}"'
    size = f'width="{2 * PANEL_WIDTH}" viewBox="0 0 {2 * PANEL_WIDTH} {HEIGHT}"'
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" {size} {style}>']
    for number, mode in enumerate(["writes", "reads"]):
        rates = [row for row in rows if row.get("per second") == mode]
        parts += _panel(number * PANEL_WIDTH + MARGIN, f"{mode.capitalize()} per second", rates)
    for x, name in zip((PANEL_WIDTH - 70, PANEL_WIDTH + 15), COLOURS, strict=True):
        parts.append(_box(x, HEIGHT - 9, 12, 12, COLOURS[name]))
        parts.append(_text(x + 18, HEIGHT - 10, name, ' text-anchor="start"'))
    return "\n".join([*parts, "</svg>\n"])
