"""Draws ranges on a logarithmic axis, one row for each label, as an SVG file."""

import math
import statistics
from html import escape

LABEL_WIDTH, PLOT_WIDTH, TOP, SERIES_HEIGHT = 330, 420, 44, 11
STYLE = """svg { --bg: #fff; --ink: #14181d; --grid: #dce1e6; --s0: #1b5fc8; --s1: #b9530a; }
@media (prefers-color-scheme: dark) {
  svg { --bg: #101316; --ink: #e8ebee; --grid: #2b3138; --s0: #74abff; --s1: #f39a52; }
}
text { font: 12px system-ui, sans-serif; fill: var(--ink); }"""


def ranges(title: str, series: list[str], rows: dict[str, list[list[float]]]) -> str:
    """Each row has a list of positive values for each series. A mark is their median, and a line their range."""
    values = [it for row in rows.values() for some in row for it in some]
    low = math.floor(math.log10(min(values)))
    high = max(math.ceil(math.log10(max(values))), low + 1)
    row_height = SERIES_HEIGHT * len(series) + 10
    width, bottom = LABEL_WIDTH + PLOT_WIDTH + 30, TOP + row_height * len(rows)

    def x(value: float) -> float:
        return round(LABEL_WIDTH + PLOT_WIDTH * (math.log10(value) - low) / (high - low), 1)

    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {bottom + 24}" width="{width}" role="img">',
        f"<title>{escape(title)}</title><style>{STYLE}</style>",
        '<rect width="100%" height="100%" fill="var(--bg)"/>',
        f'<text x="8" y="16" font-weight="600">{escape(title)}</text>',
    ]
    for number, name in enumerate(series):
        left = LABEL_WIDTH + 140 * number
        parts.append(f'{mark(number, left + 4, 30)}<text x="{left + 14}" y="34">{escape(name)}</text>')
    for power in range(low, high + 1):
        at = x(10**power)
        parts.append(f'<path d="M{at} {TOP}V{bottom}" stroke="var(--grid)"/>')
        parts.append(f'<text x="{at}" y="{bottom + 16}" text-anchor="middle">{10**power:,}</text>')
    for index, (label, row) in enumerate(rows.items()):
        top = TOP + index * row_height
        middle = top + row_height / 2 + 4
        parts.append(f'<text x="{LABEL_WIDTH - 12}" y="{middle}" text-anchor="end">{escape(label)}</text>')
        for number, some in enumerate(row):
            y = top + 5 + SERIES_HEIGHT * (number + 0.5)
            parts.append(f'<path d="M{x(min(some))} {y}H{x(max(some))}" stroke="var(--s{number})" stroke-width="2"/>')
            parts.append(mark(number, x(statistics.median(some)), y))
    return "\n".join(parts) + "\n</svg>\n"


def mark(series: int, x: float, y: float) -> str:
    """The two series differ in shape as well as in color."""
    if series == 0:
        return f'<circle cx="{x}" cy="{y}" r="4" fill="var(--s0)"/>'
    return f'<path d="M{x} {y - 5}l5 5l-5 5l-5 -5z" fill="var(--s1)"/>'
