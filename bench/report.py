"""The tables and the plot of a comparison with ZooKeeper or etcd: medians, and the ratio of each pair."""

import platform
import statistics

from . import charts, limits

OURS = "quorate"
TITLES = {"zookeeper": "Apache ZooKeeper", "etcd": "etcd"}


def brief(seen):
    return ", ".join("%s %s" % (name, figure(value)) for name, value in seen.items())


def figure(value):
    if value is None:
        return "-"
    if isinstance(value, int) or value >= 100:
        return "{:,.0f}".format(value)
    return "%.3g" % value


def median(facts, system, row, name):
    values = [r[system][row][name] for r in facts["rounds"] if row in r[system] and name in r[system][row]]
    return statistics.median(values) if values else None


def ratios(facts, row, name, more_is_better):
    """Ours against the rival's, pair by pair; above 1 is better."""
    found = []
    for r in facts["rounds"]:
        ours, rival = r[OURS].get(row, {}).get(name), r[facts["rival"]].get(row, {}).get(name)
        if ours and rival:
            found.append(ours / rival if more_is_better else rival / ours)
    return found


def pairs(values):
    if len(values) == 1:
        return "**%.1f** (one run)" % values[0]
    return "**%.1f** (%.1f–%.1f)" % (statistics.median(values), min(values), max(values)) if values else "-"


# The compared measurements: key, column title, and whether higher is better.
LOAD_FIGURES = [("ops", "operations/s", True), ("p99_ms", "p99, ms", False)]
STATE_FIGURES = [("gap_ms", "longest pause, ms", False), ("seconds", "restart, s", False), ("resident_mib", "largest server, MiB", False)]
AROUND = [("start", "three empty servers"), ("idle", "idle"), ("loaded", "after these loads")]


def tables(facts, chosen, command):
    rival = facts["rival"]
    titles = [(row.name, row.title) for row in chosen] + AROUND
    lines = ["| Quorate / %s | %s |" % (rival_name(facts), " | ".join(words for _, words, _ in LOAD_FIGURES)), "| --- | --: | --: |"]
    for row, title in titles:
        if any(cells := [cell(facts, row, name, more) for name, _, more in LOAD_FIGURES]):
            lines.append("| %s | %s |" % (title, " | ".join(cells)))
    lines += ["", "| | Quorate / %s |" % rival_name(facts), "| --- | --: |"]
    for name, words, more in STATE_FIGURES:
        lines += ["| %s: %s | %s |" % (words, title, text) for row, title in titles if (text := cell(facts, row, name, more))]
    sync, trip = (figure(statistics.median(r["limits"][name] for r in facts["rounds"])) for name in (limits.SYNC, limits.ROUND_TRIP))
    lines += ["", troubles(facts), "`%s` measured %s and %s." % (command, facts["versions"][OURS], facts["versions"][rival]),
              "A 4 KiB `fdatasync` took %s ms, and a loopback round trip %s ms." % (sync, trip), ""]
    return "\n".join(lines)


def rival_name(facts):
    return TITLES[facts["rival"]].split()[-1]


def cell(facts, row, name, more_is_better):
    ours, rival = median(facts, OURS, row, name), median(facts, facts["rival"], row, name)
    if ours is None or rival is None:
        return ""
    return "%s / %s<br>%s" % (figure(ours), figure(rival), pairs(ratios(facts, row, name, more_is_better)))


def troubles(facts):
    """Totals the errors and lost writes of all rounds."""
    def together(name):
        return " / ".join(str(sum(seen.get(name, 0) for r in facts["rounds"] for seen in r[system].values())) for system in (OURS, facts["rival"]))

    return "Failed requests: %s. Acknowledged writes lost: %s." % (together("errors"), together("lost"))


def cpu():
    with open("/proc/cpuinfo") as file:
        names = [line.split(":", 1)[1].strip() for line in file if line.startswith("model name")]
    return names[0] if names else platform.machine()


def plot(facts, chosen):
    """Bars of the median ratios of throughput and of p99; whiskers from the worst pair to the best."""
    bars = []
    for row in chosen:
        for name, words, more in [("ops", "operations/s", True), ("p99_ms", "p99", False), ("gap_ms", "gap", False)]:
            values = ratios(facts, row.name, name, more)
            if values:
                bars.append(("%s · %s" % (row.title, words), values))
    [axes] = charts.panels(["Times better than %s (median; line: worst to best pair)" % TITLES[facts["rival"]]], width=10, height=0.7 + 0.26 * len(bars))
    for at, (_, values) in enumerate(bars):
        middle = statistics.median(values)
        bar = axes.barh(at, middle, 0.65, xerr=[[middle - min(values)], [max(values) - middle]], color=charts.GREEN if middle >= 1 else charts.RED)
        axes.bar_label(bar, ["%.1f" % middle], padding=4)
    axes.axvline(1, color=charts.GREY, linestyle="--")
    axes.set(yticks=range(len(bars)), yticklabels=[title for title, _ in bars], ylim=(len(bars) - 0.4, -0.6))
    return charts.svg(axes)
