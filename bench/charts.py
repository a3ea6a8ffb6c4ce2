"""The style of the manual's charts, and their conversion to SVG."""

import io
from collections.abc import Sequence

import matplotlib
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter

BLUE, ORANGE, GREEN, RED, LIGHT_BLUE, GREY = "#2a6fdb", "#d9730d", "#2b8a57", "#b23a48", "#7fb0f5", "#888888"

matplotlib.rcdefaults()
matplotlib.rcParams.update({
    "axes.edgecolor": GREY,
    "axes.prop_cycle": f"cycler(color={[BLUE, ORANGE, GREEN]})",
    "axes.spines.right": False,
    "axes.spines.top": False,
    "axes.titlelocation": "left",
    "axes.titlesize": "medium",
    "font.sans-serif": ["DejaVu Sans"],
    "font.size": 9,
    "legend.frameon": False,
    "lines.markersize": 4,
    # Text stays text, and the same data gives the same file.
    "svg.fonttype": "none",
    "svg.hashsalt": "quorate",
})


def panels(titles: Sequence[str], width: float = 9, height: float = 2.8, share_y: bool = False) -> list[Axes]:
    """A figure with a panel for each title, side by side. Its size is in inches."""
    row = list(Figure((width, height), layout="constrained").subplots(1, len(titles), sharey=share_y, squeeze=False)[0])
    for axes, title in zip(row, titles, strict=True):
        axes.set_title(title)
    return row


def finish_sizes(axes: Axes, label: str) -> None:
    """Completes a panel whose lines show a cost or a rate against a size. The sizes get a logarithmic axis."""
    axes.set(xscale="log", xlabel=label, ylim=(0, None))
    axes.xaxis.set_major_formatter(EngFormatter(sep=""))
    axes.minorticks_off()
    axes.legend(loc="upper center", bbox_to_anchor=(0.5, -0.22))


def svg(axes: Axes) -> str:
    """The whole figure of this panel."""
    figure, text = axes.get_figure(root=True), io.StringIO()
    assert figure
    figure.savefig(text, format="svg", metadata=dict.fromkeys(("Creator", "Date", "Format", "Type")))
    return text.getvalue()
