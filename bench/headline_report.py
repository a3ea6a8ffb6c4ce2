"""The tables made from the results of `bench/headline.py`."""

from collections.abc import Iterable, Iterator
from statistics import median
from typing import Any

from .generators import Sample
from .headline_rows import FEW_OBJECTS, MB_S, PARTS, Row

# What headline.py has saved, by part.
Results = dict[str, Any]
Rounds = list[list[Sample]]


def table(head: list[str], body: Iterable[list[str]], align: str = "--:") -> str:
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (head, ["---", *[align] * (len(head) - 1)], *body))


def rounded(value: float) -> str:
    """Three significant digits."""
    return f"{float(f'{value:.3g}'):,.0f}" if value >= 100 else f"{value:.3g}"


def spread(values: list[float], unit: str = "") -> str:
    return f"{rounded(median(values))}{unit} ({rounded(min(values))} to {rounded(max(values))})"


def ratio_with_range(values: list[float]) -> str:
    return f"**{median(values):.2f}** ({min(values):.2f} to {max(values):.2f})"


def rates(rounds: Rounds, side: int) -> list[float]:
    return [it[side]["count"] / it[side]["seconds"] for it in rounds]


def ratios(rounds: Rounds) -> list[float]:
    return [ours / other for ours, other in zip(rates(rounds, 0), rates(rounds, 1), strict=True)]


def cpu_us(rounds: Rounds, side: int, whose: str) -> float:
    return median(1e6 * it[side][f"{whose}_cpu"] / it[side]["count"] for it in rounds)


def all_rows(results: Results) -> Iterator[tuple[str, Row, Rounds]]:
    return ((part, row, seen["rows"][row.name]) for part, seen in results.items() for row in PARTS[part].rows)


def summary(results: Results) -> str:
    """The table of README.md. A part's caveat and pause stand in its first row."""
    body = []
    for part, row, rounds in all_rows(results):
        rival, pause, ratio = results[part]["versions"][1], "", median(ratios(rounds))
        if row == PARTS[part].rows[0]:
            rival += f" ({PARTS[part].caveat})" if PARTS[part].caveat else ""
            pause = "; rival: ".join(f"{median(it['gap_ms'] for it in side) / 1000:.2f} s" for side in zip(*results[part]["pauses"], strict=True))
        else:
            rival = row.rival
        if row.is_headline:
            body.append([row.title, rounded(median(rates(rounds, 0))) + row.unit, rival, f"**{ratio:.{1 if ratio >= 2 else 2}f}**", pause])
    return table(["load", "Quorate", "rival", "Quorate / rival", "pause in writes at `kill -9`"], body, "---")


def ranges(results: Results, names: tuple[str, str]) -> str:
    def cells(row: Row, rounds: Rounds) -> list[str]:
        other = [spread(rates(rounds, 1), row.unit), ratio_with_range(ratios(rounds))] if len(rounds[0]) > 1 else ["-", "-"]
        return [row.title, spread(rates(rounds, 0), row.unit), *other]

    return table(["load", *names, "ratio"], (cells(row, rounds) for _, row, rounds in all_rows(results)))


def snapshots(results: Results) -> str:
    def cells(rounds: Rounds) -> list[str]:
        return [", ".join(f"{it[side][name]:.0f}" for it in rounds) for side, name in ((0, "snapshots"), (0, "seconds"), (1, "seconds"))]

    head = ["load", "Quorate's snapshots in each round", "its seconds", "the rival's seconds"]
    return table(head, ([row.title, *cells(rounds)] for _, row, rounds in all_rows(results) if row.snapshot))


def pauses(results: Results) -> str:
    body = []
    for part, seen in results.items():
        for name, side in zip(("Quorate", seen["versions"][1]), zip(*seen["pauses"], strict=True), strict=False):
            lost = str(sum(it["lost"] for it in side)) if "lost" in side[0] else "not checked"
            body.append([f"{part.partition('-')[0]}: {name}", "; ".join(rounded(it["gap_ms"]) for it in side), str(sum(it["errors"] for it in side)), lost])
    return table(["service", "longest pause in each round, ms", "failed writes", "acknowledged writes lost"], body)


def cpu(results: Results) -> str:
    def cells(rounds: Rounds) -> list[str]:
        return [rounded(cpu_us(rounds, side, whose)) for side in (0, 1) for whose in ("servers", "generator")]

    head = ["CPU µs per request", "Quorate's servers", "their generator", "the rival's servers", "their generator"]
    return table(head, ([row.title, *cells(rounds)] for _, row, rounds in all_rows(results) if row.unit != MB_S))


def generators(etcd: Any) -> str:
    def cells(rounds: Rounds) -> list[str]:
        ours, theirs = ([cpu_us(rounds, side, whose) for whose in ("servers", "generator")] for side in (0, 1))
        return [f"{ours[1] / sum(ours):.0%}", f"{theirs[0] / ours[0]:.1f}", f"{sum(theirs) / sum(ours):.1f}", f"{median(ratios(rounds)):.1f}"]

    head = ["puts from", "the generator's share of CPU, with Quorate", "servers' CPU per put, etcd / Quorate", "with the generator's CPU", "measured ratio"]
    return table(head, [["etcd's `benchmark`", *cells(etcd["rows"]["put"])], ["`quorate bench`", *cells(etcd["rows"]["own-put"])]])


def details(results: Results, run: str) -> str:
    versions = dict.fromkeys(version for part, seen in results.items() if part != "guests" for version in seen["versions"])
    failed = [f"{count:.0f} in {row.title}" for _, row, rounds in all_rows(results) if (count := sum(it[1]["errors"] for it in rounds))]
    notes = f"- Versions: {', '.join(versions)}\n- The rivals' failed requests: {', '.join(failed) or 'none'}\n- Every round: [headline.json](headline.json)"
    sections = {
        "Rates, with their ranges": ranges(results, ("Quorate", "rival")),
        "Snapshots": snapshots(results),
        "Pauses": pauses(results),
        "CPU time": cpu(results),
        "Two generators for etcd": generators(results["etcd"]),
    }
    return "\n\n".join([f"{run}\n{notes}", *(f"### {title}\n\n{text}" for title, text in sections.items())])


def listing(seen: Any) -> str:
    few, many = (spread([1000 / it for it in rates(seen["rows"][name], 0)], " ms") for name in ("few", "many"))
    return (
        f"A page of 1,000 keys takes {few} in a bucket of {FEW_OBJECTS:,} objects, and {many} with {seen['options']['files']:,}.\n"
        "curl sends signed requests over one TLS connection, to a node that does not lead. Each round gives a mean, and brackets show their range."
    )
