"""The tables made from the results of `bench/headline.py`."""

from collections.abc import Iterable, Iterator
from statistics import median
from typing import Any

from .generators import Sample
from .headline_rows import FEW_OBJECTS, PARTS, Row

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
    """Skips a row that is newer than the results."""
    return ((part, row, seen["rows"][row.name]) for part, seen in results.items() for row in PARTS[part].rows if row.name in seen["rows"])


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


def ranges(results: Results, names: tuple[str, str]) -> str:
    def cells(row: Row, rounds: Rounds) -> list[str]:
        other = [rounded(median(rates(rounds, 1))) + row.unit, ratio_with_range(ratios(rounds))] if len(rounds[0]) > 1 else ["-", "-"]
        return [row.title, rounded(median(rates(rounds, 0))) + row.unit, *other]

    return table(["load", *names, "ratio"], (cells(row, rounds) for _, row, rounds in all_rows(results)))


def pauses(results: Results) -> str:
    def cell(side: tuple[Sample, ...]) -> str:
        troubles = [f"{count:.0f} {word}" for name, word in (("errors", "failed"), ("lost", "lost")) if (count := sum(it.get(name, 0) for it in side))]
        return "; ".join(rounded(it["gap_ms"]) for it in side) + (f" (writes: {', '.join(troubles)})" if troubles else "")

    sides = {part: [cell(side) for side in zip(*seen["pauses"], strict=True)] for part, seen in results.items() if seen["pauses"]}
    return table(["each round's pause, ms", "Quorate", "rival"], ([part.partition("-")[0], *[*cells, "-"][:2]] for part, cells in sides.items()))


def details(results: Results, run: str) -> str:
    rivals = dict.fromkeys(seen["versions"][1] for part, seen in results.items() if part != "guests")
    failed = [f"{count:.0f} in {row.title}" for _, row, rounds in all_rows(results) if (count := sum(it[1]["errors"] for it in rounds))]
    missed = [row.title for _, row, rounds in all_rows(results) if row.snapshot and not all(it[0]["snapshots"] for it in rounds)]
    notes = [run, f"- Rivals: {', '.join(rivals)}"]
    notes += [f"- The rivals' failed requests: {', '.join(failed)}"] if failed else []
    notes += [f"- A turn of Quorate ended without a snapshot in: {', '.join(missed)}"] if missed else []
    return "\n\n".join([ranges(results, ("Quorate", "rival")), pauses(results), "\n".join(notes)])


def listing(seen: Any) -> str:
    few, many = (spread([1000 / it for it in rates(seen["rows"][name], 0)], " ms") for name in ("few", "many"))
    return f"A page of 1,000 keys takes {few} among {FEW_OBJECTS:,} objects, and {many} among {seen['options']['files']:,}."
