"""`quorate up --playground`: its page injects faults, and reports all the while that its clients' history is linearizable."""

import json

import pytest

from tests.harness import LocalCluster, step, tools, wait_until
from tests.harness.browser import Browser

from .pages import ROLES, allow_failed_requests, check_layout
from .playground import KILL, Playground

pytestmark = [pytest.mark.first, pytest.mark.needs(tools.CHROMIUM)]


def check_guards(ground):
    refused = [ground.ask("/state", key="0" * 32), ground.ask("/state", Origin="http://other.example"), ground.ask("/state", Host="other.example"),
               ground.ask("/nodes", {"node": 1, "do": "kill"}, key="0" * 32), ground.ask("/links", {"link": [1, 2], "cut": True}, Origin="null")]
    wrong = [("/nodes", {"node": 9, "do": "kill"}), ("/links", {"link": [1, 1], "cut": True}), ("/nodes", {"node": 1, "do": "melt"})]
    assert [it.status for it in refused] == [403] * 5 and [ground.ask(*it).status for it in wrong] == [409, 409, 400]
    front = ground.ask("/", key="none").ok()
    assert "default-src 'none'" in front.headers["Content-Security-Policy"] and ground.key not in front.text


def fail_the_leader(ground, fault, remedy, role):
    leader = ground.leader()
    ground.press(fault, leader)
    if role:
        ground.wait_for_role(leader, role)
    else:
        ground.wait_for_cut_links(2)
    wait_until("another leader", lambda: ground.leader() is not leader)
    ground.wait_for_progress()
    ground.press(remedy)
    ground.wait_for_cut_links(0)
    ground.wait_for_role(leader, "follower")
    ground.wait_for_progress()


def inject_faults(ground):
    cluster, page = ground.cluster, ground.page
    for fault, remedy, role in ((KILL, "Start", "stopped"), ("Pause", "Resume", "paused"), ("Cut off", "Connect", None)):
        with step(f"the leader: {fault}"):
            fail_the_leader(ground, fault, remedy, role)
    leader = ground.leader()
    with step("one link is cut"):
        ground.press("Cut", leader, cluster.others(leader)[0])
        ground.wait_for_cut_links(1)
        ground.wait_for_progress()
        ground.press("Heal")
        ground.wait_for_cut_links(0)
        ground.wait_for_progress()
    with step("a disk is slow"):
        ground.press("Slow disk", leader)
        wait_until("a sync of 200 ms", lambda: any(end >= 200_000 and count for end, count in leader.status()["syncs_us"]))
        ground.wait_for_progress()
        ground.press("Quick disk")
        ground.wait_for_progress()
    with step("one button repairs everything"):
        ground.press("Stop", cluster[1])
        ground.wait_for_role(cluster[1], "stopped")
        ground.press("Cut", cluster[2], cluster[3])
        page.wait("a cut link", "document.querySelector('#picture .wire.cut')")
        page.sees("#figures", "nothing is answered just now")
        page.sees("#picture", "pre-candidate")
        page.click("#mend")
        page.wait("all nodes", f"{ROLES} === 'follower,follower,leader' && !document.querySelector('#picture .wire.cut')")
        ground.wait_for_progress()
        page.sees("#story", "stopping n1")
        page.sees("#story", "started n1")


def check_on_a_phone(ground):
    page = ground.page
    check_layout(page)
    page.press("2")
    page.wait("the choice of a node by its digit", "document.getElementById('chosen').textContent.startsWith('n2')")
    page.press("Tab")
    assert page.run("document.activeElement.tagName") == "BUTTON"
    with step("the key survives the skip link"):
        page.run("document.querySelector('.skip').click()")
        assert page.run("location.hash") == f"#{ground.key}"
    with step("a new key in the same tab counts"):
        page.run("void (location.hash = 'wrong')")
        page.wait("a refusal", "!document.getElementById('trouble').hidden")
        page.run(f"void (location.hash = '{ground.key}')")
        page.wait("no refusal", "document.getElementById('trouble').hidden")
        allow_failed_requests(page)
    state = ground.ask("/state").json()
    with step("operations that the checker cannot decide are not called linearizable"):
        state["tally"]["undecided"] = 70
        page.run(f"void (window.fetch = async () => Response.json({json.dumps(state)}))")
        page.sees("#answer", "Undecided: 70 operations are unchecked")
    with step("a violation would be explained"):
        state["tally"]["broken"] = {"why": ["key 7/r1: a read of 1 is behind a write of 2"], "file": "/somewhere/playground-7.jsonl"}
        page.run(f"void (window.fetch = async () => Response.json({json.dumps(state)}))")
        page.sees("#answer", "Not linearizable")
        page.sees("#why", "a read of 1 is behind a write of 2")
        page.sees("#why", "playground-7.jsonl")
    assert not page.problems


@pytest.mark.slow
def test_the_playground_stays_linearizable_through_its_faults():
    with LocalCluster(flags="--playground") as cluster, Browser() as browser:
        with browser.page() as page:
            ground = Playground(cluster, page)
            ground.wait_for_progress()
            check_guards(ground)
            inject_faults(ground)
        with browser.page(390, 844, dark=True) as page:
            check_on_a_phone(Playground(cluster, page))
        wait_until("a batch that was read again", lambda: ground.tally()["reread"])
        tally = ground.tally()
        assert tally["broken"] is None and tally["undecided"] == 0
        with step("the same directory serves without a playground"):
            cluster.down()
            cluster.flags = ""
            cluster.up()
            assert not any("member_listen" in node.config_file.read_text() or (node.dir / "disk-delay-ms").exists() for node in cluster)
