"""Draws target/ageing.svg from the samples of test_capacity.py."""

from bench import charts

from .caps import MB, MEMORY_BYTES


def plot(runs: dict[str, list[int]]) -> str:
    """There are five samples for each second."""
    panels = charts.panels([f"Resident memory of the fullest node in MB: {name}" for name in runs], share_y=True)
    for axes, samples in zip(panels, runs.values(), strict=True):
        # Each point is the highest of ten samples.
        starts = range(0, len(samples), 10)
        axes.plot([at / 300 for at in starts], [max(samples[at : at + 10]) / MB for at in starts], linewidth=1)
        axes.axhline(MEMORY_BYTES / MB, color=charts.GREY, linestyle="--", label="its limit")
        axes.set(xlabel="minutes", ylim=(0, 1.05 * MEMORY_BYTES / MB))
    panels[0].legend(loc="lower right")
    return charts.svg(panels[0])
