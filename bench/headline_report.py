"""The tables made from the results of `bench/headline.py`."""

from collections.abc import Iterable, Iterator
from statistics import median
from typing import Any

from .generators import Sample
from .headline_rows import MB_S, PARTS, Row

# What headline.py has saved, by part.
Results = dict[str, Any]
Rounds = list[list[Sample]]


def table(head: list[str], body: Iterable[list[str]], align: str = "--:") -> str:
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (head, ["---", *[align] * (len(head) - 1)], *body))


def rounded(value: float) -> str:
    """Three significant digits."""
    return f"{float(f'{value:.3g}'):,.0f}" if value >= 100 else f"{value:.3g}"


def spread(values: list[float], unit: str = "") -> str:
    return f"{rounded(median(values))}{unit} ({rounded(min(values))}–{rounded(max(values))})"


def ratio_with_range(values: list[float]) -> str:
    return f"**{median(values):.2f}** ({min(values):.2f}–{max(values):.2f})"


def rates(rounds: Rounds, side: int) -> list[float]:
    return [it[side]["count"] / it[side]["seconds"] for it in rounds]


def ratios(rounds: Rounds) -> list[float]:
    return [ours / other for ours, other in zip(rates(rounds, 0), rates(rounds, 1), strict=True)]


def all_rows(results: Results) -> Iterator[tuple[str, Row, Rounds]]:
    return ((part, row, seen["rows"][row.name]) for part, seen in results.items() for row in PARTS[part].rows)


def summary(results: Results, last_row: list[str]) -> str:
    """The table of README.md. A part's caveat and pause stand in its first row."""
    body = []
    for part, row, rounds in all_rows(results):
        rival, pause, ratio = results[part]["versions"][1], "", median(ratios(rounds))
        if row == PARTS[part].rows[0]:
            rival += f" ({PARTS[part].caveat})" if PARTS[part].caveat else ""
            pause = "; rival: ".join(f"{median(it['gap_ms'] for it in side) / 1000:.2f} s" for side in zip(*results[part]["pauses"], strict=True))
        else:
            rival = row.rival
        body.append([row.title, rounded(median(rates(rounds, 0))) + row.unit, rival, f"**{ratio:.{1 if ratio >= 2 else 2}f}**", pause])
    return table(["load", "Quorate", "rival", "speed, Quorate / rival", "pause in writes at `kill -9`"], [*body, last_row], "---")


def cpu_time(row: Row, rounds: Rounds, side: int) -> str:
    """The servers' CPU time for one request or one MB."""
    seconds = median((it[side]["servers_cpu"] + it[side]["generator_cpu"] * row.is_job) / it[side]["count"] for it in rounds)
    return f"{rounded(seconds * 1e3)} ms/MB" if row.unit == MB_S else f"{rounded(seconds * 1e6)} µs"


def ranges(results: Results, names: tuple[str, str]) -> str:
    def cells(row: Row, rounds: Rounds) -> list[str]:
        speeds = (rounded(median(rates(rounds, side))) + row.unit for side in (0, 1))
        return [row.title, *speeds, ratio_with_range(ratios(rounds)), *(cpu_time(row, rounds, side) for side in (0, 1))]

    return table(["load", *names, "ratio", *(f"CPU time, {name}" for name in names)], (cells(row, rounds) for _, row, rounds in all_rows(results)))


def pauses(results: Results) -> str:
    def cell(side: tuple[Sample, ...]) -> str:
        troubles = [f"{count:.0f} {word}" for name, word in (("errors", "failed"), ("lost", "lost")) if (count := sum(it.get(name, 0) for it in side))]
        return "; ".join(rounded(it["gap_ms"]) for it in side) + (f" (writes: {', '.join(troubles)})" if troubles else "")

    sides = {part: [cell(side) for side in zip(*seen["pauses"], strict=True)] for part, seen in results.items() if seen["pauses"]}
    return table(["each round's pause, ms", "Quorate", "rival"], ([part.partition("-")[0], *[*cells, "-"][:2]] for part, cells in sides.items()))


def details(results: Results) -> str:
    rivals = dict.fromkeys(seen["versions"][1] for part, seen in results.items() if part != "guests")
    failed = [f"{count:.0f} in {row.title}" for _, row, rounds in all_rows(results) if (count := sum(it[1]["errors"] for it in rounds))]
    missed = [row.title for _, row, rounds in all_rows(results) if row.snapshot and not all(it[0]["snapshots"] for it in rounds)]
    notes = [f"- Rivals: {', '.join(rivals)}"]
    notes += [f"- The rivals' failed requests: {', '.join(failed)}"] if failed else []
    notes += [f"- A turn of Quorate ended without a snapshot in: {', '.join(missed)}"] if missed else []
    return "\n\n".join([ranges(results, ("Quorate", "rival")), pauses(results), "\n".join(notes)])
