"""Draws the results of `test_many_objects.py`: memory, rates and restart time against the number of objects."""

import math

# Each line has a key, a label and a unit.
PANELS: dict[str, list[tuple[str, str, float]]] = {
    "(a) A voter's memory and disk, MB": [
        ("anonymous_peak_bytes", "anonymous memory, peak", 1e6), ("cgroup_peak_bytes", "with the page cache, peak", 1e6), ("pages_bytes", "page files", 1e6),
    ],
    "(b) Random keys, a second": [("put", "PUT", 1), ("get", "GET", 1), ("list", "listed keys, in tens", 10)],
    "(c) Restart, seconds": [("restart_s", "from the start to the first read", 1)],
}
COLOURS = ["#2a6fdb", "#d9730d", "#2b8a57"]
WIDTH, HEIGHT, LEFT, TOP = 220, 170, 60, 28


def short(count: float) -> str:
    return f"{count / 1e6:g}M" if count >= 1e6 else f"{count / 1e3:g}k"


def panel(rows: list[dict[str, float]], title: str, left: int) -> list[str]:
    lines = [it for it in PANELS[title] if any(row[it[0]] for row in rows)]
    quarter = max((row[key] / unit for row in rows for key, _, unit in lines), default=1) / 4
    power = 10 ** math.floor(math.log10(quarter))
    step = math.ceil(quarter / power) * power
    span = math.log(rows[-1]["objects"] / rows[0]["objects"]) or 1

    def x(row: dict[str, float]) -> float:
        return round(left + WIDTH * math.log(row["objects"] / rows[0]["objects"]) / span, 1)

    def y(value: float) -> float:
        return round(float(TOP + HEIGHT * (1 - value / (4 * step))), 1)

    parts = [
        f'<text x="{left}" y="16" font-size="12">{title}</text>',
        f'<path d="M{left} {TOP} V{TOP + HEIGHT} H{left + WIDTH}" fill="none" stroke="#888"/>',
        *(f'<text x="{left - 5}" y="{y(tick * step) + 4}" text-anchor="end">{tick * step:,g}</text>' for tick in range(5)),
        *(f'<text x="{x(row)}" y="{TOP + HEIGHT + 14}" text-anchor="middle">{short(row["objects"])}</text>' for row in rows),
        f'<text x="{left + WIDTH / 2}" y="{TOP + HEIGHT + 30}" text-anchor="middle">objects, logarithmic</text>',
    ]
    for number, (key, label, unit) in enumerate(lines):
        colour, points = COLOURS[number], " ".join(f"{x(row)},{y(row[key] / unit)}" for row in rows)
        parts += [
            f'<polyline points="{points}" fill="none" stroke-width="2" stroke="{colour}"/>',
            *(f'<circle cx="{x(row)}" cy="{y(row[key] / unit)}" r="3" fill="{colour}"/>' for row in rows),
            f'<text x="{left}" y="{TOP + HEIGHT + 48 + 14 * number}" fill="{colour}">{label}</text>',
        ]
    return parts


def plot(rows: list[dict[str, float]]) -> str:
    size = f"{len(PANELS) * (LEFT + WIDTH) + 20} {TOP + HEIGHT + 86}"
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {size}" font-family="sans-serif" font-size="11">']
    parts.append('<rect width="100%" height="100%" fill="#fff"/>')
    for number, title in enumerate(PANELS):
        parts += panel(rows, title, LEFT + number * (LEFT + WIDTH))
    return "\n".join([*parts, "</svg>", ""])
