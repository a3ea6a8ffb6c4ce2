"""Operates the player of simulated runs."""

import json

from tests.harness.browser import Page

from .pages import check_layout


def play(page: Page) -> None:
    page.wait("the run", "document.querySelectorAll('#story li').length > 5")
    pixels = "((it) => it.getContext('2d').getImageData(0, 0, it.width, it.height).data)(document.getElementById('diagram'))"
    assert page.run(f"{pixels}.filter((value, i) => i % 4 === 3 && value > 0).length") > 5000, "the diagram is empty"
    clock, seen = "document.getElementById('time').textContent", []
    for key in ("ArrowRight", "e", "f", ".", " "):
        seen.append(page.run(clock))
        page.press(key)
        page.wait(f"a new time after {key!r}", f"!{json.dumps(seen)}.includes({clock})")
    page.press(" ")
    check_layout(page)
    assert not page.problems
