"""Draws the results of `workers.py`: three panels, each with the measured rate and the limit of the caps."""

import math

PANELS = {"read": "(a) Reads", "write": "(b) Writes", "append": "(c) Record appends to one file"}
WIDTH, HEIGHT, LEFT, TOP = 220, 170, 50, 28


def panel(rows: list[dict[str, float]], name: str, left: int) -> list[str]:
    step = math.ceil(max(row[f"{name}_limit"] for row in rows) / 4)
    most = max(row["workers"] for row in rows)

    def at(workers: float, rate: float) -> tuple[float, float]:
        return round(left + WIDTH * workers / most, 1), round(TOP + HEIGHT * (1 - rate / (4 * step)), 1)

    def line(key: str, style: str) -> str:
        points = " ".join("{},{}".format(*at(row["workers"], row[key])) for row in rows)
        return f'<polyline points="{points}" fill="none" stroke-width="2" {style}/>'

    return [
        f'<text x="{left}" y="16" font-size="12">{PANELS[name]}, MB/s</text>',
        f'<path d="M{left} {TOP} V{TOP + HEIGHT} H{left + WIDTH}" fill="none" stroke="#888"/>',
        *(f'<text x="{left - 5}" y="{at(0, tick * step)[1] + 4}" text-anchor="end">{tick * step}</text>' for tick in range(5)),
        *(f'<text x="{at(row["workers"], 0)[0]}" y="{TOP + HEIGHT + 14}" text-anchor="middle">{row["workers"]:.0f}</text>' for row in rows),
        f'<text x="{left + WIDTH / 2}" y="{TOP + HEIGHT + 30}" text-anchor="middle">workers</text>',
        line(f"{name}_limit", 'stroke="#888" stroke-dasharray="5 4"'),
        line(name, 'stroke="#2a6fdb"'),
        *('<circle cx="{}" cy="{}" r="3" fill="#2a6fdb"/>'.format(*at(row["workers"], row[name])) for row in rows),
    ]


def plot(rows: list[dict[str, float]]) -> str:
    size = f"{len(PANELS) * (LEFT + WIDTH) + 20} {TOP + HEIGHT + 58}"
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {size}" font-family="sans-serif" font-size="11">']
    parts.append('<rect width="100%" height="100%" fill="#fff"/>')
    for number, name in enumerate(PANELS):
        parts += panel(rows, name, LEFT + number * (LEFT + WIDTH))
    parts.append(f'<text x="{LEFT}" y="{TOP + HEIGHT + 50}">Solid: measured. Dashed: the limit that the network caps allow.</text>')
    return "\n".join([*parts, "</svg>", ""])
