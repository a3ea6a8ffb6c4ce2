"""The pages that commands write to a file: the player, the lessons and the checker's picture. They need no cluster."""

import json
import re

import pytest

from tests.harness import tools
from tests.harness.browser import Browser
from tests.manual.terminal import Terminal

from .pages import check_layout

pytestmark = [pytest.mark.first, pytest.mark.needs(tools.CHROMIUM)]
LAPTOP, PHONE = (1280, 800), (390, 844)
STORY = "[...document.querySelectorAll('#story button')].map((it) => it.lastChild.textContent)"
# The text of a lesson's page, in the order in which the command prints it.
LESSON = "[...document.querySelectorAll('h1, #about p, #story button:not(.parting) > *')].map((it) => it.textContent).join(' ')"
# Whether the checker's picture has a label with this text on the screen.
IS_IN_VIEW = """[...document.querySelectorAll('#chart text')].filter((it) => it.textContent === %s).some((it) => {
    const box = it.getBoundingClientRect(), chart = document.getElementById('chart').getBoundingClientRect();
    return box.right <= chart.right && box.top >= chart.top && box.bottom <= Math.min(chart.bottom, innerHeight);
})"""


@pytest.fixture(scope="module")
def browser():
    with Browser() as browser:
        yield browser


@pytest.fixture
def terminal():
    return Terminal()


def open_run(terminal, page, arguments):
    printed = terminal.quorate(f"sim {arguments} --trace run.jsonl --html run.html")
    page.go(f"file://{terminal.dir}/run.html")
    page.wait("the run", "document.querySelectorAll('#story li').length > 5")
    return printed


@pytest.mark.parametrize("arguments", ["raft --seed 24", "lab --name TestFigure82C", "clocks --seed 2"])
def test_the_player_shows_a_server_as_down_only_until_its_restart(terminal, page, arguments):
    open_run(terminal, page, arguments)
    events = [json.loads(line) for line in (terminal.dir / "run.jsonl").read_text().splitlines()]
    changes = [it for it in events if it["e"] in ("crashed", "restarted")]
    assert len(changes) > 2
    for node in {it["n"] for it in changes}:
        own = [it["e"] for it in changes if it["n"] == node]
        assert own == ["crashed", "restarted"] * (len(own) // 2) + ["crashed"] * (len(own) % 2), node
    page.press("End")
    page.wait("the end", "document.getElementById('scrub').value >= document.getElementById('scrub').max - 0.001")
    down = {node for node, last in {it["n"]: it["e"] for it in changes}.items() if last == "crashed"}
    assert set(map(int, re.findall(r"n(\d+) is down", page.run("document.getElementById('diagram').ariaLabel")))) == down


def test_the_player_tells_only_what_happened(terminal, page):
    printed = open_run(terminal, page, "raft --seed 24")
    page.sees("#summary", re.search(r"\d+ elections", printed)[0])
    events = [json.loads(line) for line in (terminal.dir / "run.jsonl").read_text().splitlines()]
    roles, abdications = {}, 0
    for event in events:
        if event["e"] in ("state", "crashed"):
            abdications += roles.get(event["n"]) == "Leader" and event.get("role") in ("Follower", "Learner")
            roles[event["n"]] = event.get("role")
    page.run("[...document.querySelectorAll('#chapters input')].slice(1).filter((it) => it.checked).forEach((it) => it.click())")
    page.wait("each leader that steps down", f"{STORY}.filter((it) => it.includes('steps down')).length === {abdications}")
    page.press("e")
    page.wait("a caption", "document.getElementById('message').textContent")
    page.click("#story button")
    page.wait("no caption", "!document.getElementById('message').textContent")
    open_run(terminal, page, "chain --seed 3")
    assert re.search(r"messages, [1-9]\d* views$", page.text("#summary"))


@pytest.mark.parametrize(("event", "verdict", "banner"), [("violated", "a property was violated", "At "), ("undecided", "a check is undecided", "Undecided: ")])
def test_the_player_shows_a_run_that_has_not_passed(terminal, page, event, verdict, banner):
    terminal.quorate("sim raft --seed 5 --trace run.jsonl")
    lines = (terminal.dir / "run.jsonl").read_text().splitlines()[:2000]
    last = {"t": json.loads(lines[-1])["t"], "e": event, "text": "<b>two leaders</b> in term 2"}
    (terminal.dir / "run.jsonl").write_text("\n".join([*lines, json.dumps(last)]))
    terminal.quorate("trace run.jsonl --html run.html")
    page.go(f"file://{terminal.dir}/run.html")
    page.sees("#verdict", verdict)
    page.sees("#violation", last["text"])
    assert page.text("#violation").startswith(banner) and not page.run("document.getElementById('violation').hidden")
    if event == "violated":
        page.sees("#story [aria-current]", last["text"])
    check_layout(page)


def test_a_lessons_page_has_the_printed_text_of_both_runs_and_fits_a_laptop(terminal, page):
    page.resize(*LAPTOP)
    lessons = re.findall(r"(?m)^  (\S+) +(?:--without (\S+))?", terminal.quorate("lesson"))
    assert len(lessons) > 20
    for name, rule in lessons:
        runs = {"right outcome": terminal.quorate(f"lesson {name} --html").rsplit(f"{name}.html", 1)[0]}
        if rule:
            runs["wrong outcome"] = terminal.quorate(f"lesson {name} --without {rule}", code=1)
        page.go(f"file://{terminal.dir}/{name}.html")
        for verdict, printed in runs.items():
            if verdict == "wrong outcome":
                page.click("#runs button", f"Without {rule}")
            page.sees("#verdict", verdict)
            page.sees("#story li:last-child", "WRONG" if verdict == "wrong outcome" else "Result")
            assert page.run(LESSON).split() == printed.split()
            assert page.run("document.querySelectorAll('#story .parting').length") == bool(rule)
            assert page.run("document.documentElement.scrollHeight <= innerHeight"), name
            check_layout(page)


@pytest.mark.parametrize(("lesson", "place", "shown"), [
    ("election --without up-to-date", "#servers", "leader"),
    ("power-loss --without sync", "#servers", "leader"),
    ("split-vote --without random-timeout", "#servers", "leader"),
    ("split-brain --without one-arbiter", "#links", "partition"),
])
def test_the_state_is_that_of_the_highlighted_step(terminal, page, lesson, place, shown):
    terminal.quorate(f"lesson {lesson} --html lesson.html", code=1)
    page.go(f"file://{terminal.dir}/lesson.html")
    page.click("#story .step")
    page.wait("the first step", "document.querySelector('#story .step').hasAttribute('aria-current')")
    assert shown in page.text(place)


@pytest.mark.parametrize("screen", [LAPTOP, PHONE])
@pytest.mark.parametrize("clients", [0, 40])
@pytest.mark.parametrize(("promise", "answer"), [("linearizable", "not linearizable"), ("read-your-writes", "read-your-writes broken")])
def test_the_checkers_picture_shows_the_offending_read(terminal, page, screen, clients, promise, answer):
    history = [{"client": client, "f": "write", "key": "x", "value": 100 + client, "call": 0, "return": 5} for client in range(clients)]
    history += [{"client": 99, "f": "write", "key": "x", "value": value, "call": 10 * value, "return": 10 * value + 8} for value in (1, 2)]
    history.append({"client": 99, "f": "read", "key": "x", "call": 30, "return": 60, "result": 1})
    (terminal.dir / "history.jsonl").write_text("".join(json.dumps(it) + "\n" for it in history))
    terminal.quorate(f"check history.jsonl --promise {promise} --html history.html", code=1)
    page.resize(*screen)
    page.go(f"file://{terminal.dir}/history.html")
    page.sees("#answer", answer)
    page.wait("the read", IS_IN_VIEW % json.dumps("get x = 1"))


def test_the_checkers_picture_shows_a_promise_that_is_kept(terminal, page):
    (terminal.dir / "history.jsonl").write_text('{"client":1,"f":"write","key":"x","value":1,"call":0,"return":5}\n')
    terminal.quorate("check history.jsonl --promise read-your-writes --html history.html")
    page.go(f"file://{terminal.dir}/history.html")
    page.sees("#answer", "read-your-writes kept")
