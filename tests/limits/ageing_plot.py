"""Draws docs/internals/memory-ageing.svg from the samples of test_capacity.py."""

from .caps import MB, MEMORY_BYTES


def plot(runs: dict[str, list[int]]) -> str:
    """There are five samples for each second."""
    samples = [used for run in runs.values() for used in run]
    width, height, left, top, end = 720, 200, 50, 28, len(samples)

    def y(used: float) -> float:
        return round(top + height * (1 - used / MEMORY_BYTES), 1)

    # Each point is the most of its ten samples.
    peaks = [(at, max(samples[at : at + 10])) for at in range(0, end, 10)]
    points = " ".join(f"{left + width * at / end:.0f},{y(used):.0f}" for at, used in peaks)
    return "\n".join([
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {left + width + 20} {top + height + 26}" font-family="sans-serif" font-size="11">',
        '<rect width="100%" height="100%" fill="#fff"/>',
        f'<text x="{left}" y="16" font-size="12">Resident memory of the fullest node in MB, during {end / 300:.0f} minutes. Dashed: its limit</text>',
        f'<path d="M{left} {top} V{top + height} H{left + width}" fill="none" stroke="#888"/>',
        f'<path d="M{left} {top} H{left + width}" stroke="#888" stroke-dasharray="5 4"/>',
        *(f'<text x="{left - 5}" y="{y(used) + 4}" text-anchor="end">{used // MB}</text>' for used in range(0, MEMORY_BYTES + 1, 100 * MB)),
        *(f'<text x="{left + width * (at + 0.5) // len(runs)}" y="{top + height + 16}" text-anchor="middle">{it}</text>' for at, it in enumerate(runs)),
        f'<polyline points="{points}" fill="none" stroke="#2a6fdb"/>',
        "</svg>\n",
    ])
