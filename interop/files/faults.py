"""Three masters and five chunkservers, each a process of its own, are killed under load (GFS-2, GFS-7, GFS-11).

    faults.py --quorate target/release/quorate --rounds 100 --blackouts 20 --repair-mib 2048

Nothing acknowledged may be lost or doubled, no request may be refused, and all chunks must regain their replicas.
"""

import argparse
import random
import signal
import sys
import time
import urllib.request
from functools import partial
from pathlib import Path

from file_cluster import MIB, FileNodes, Record, wait_until
from workload import Workload, content

DEAD_AFTER_S = 5


def leader(nodes: FileNodes) -> int:
    return int(wait_until("a leading master", lambda: nodes.client().ask("GETHEALTH")["leader"]))


def live_chunkservers(nodes: FileNodes) -> set[int]:
    return {server["node"] for server in nodes.client().ask("GETHEALTH")["servers"] if server["state"] == "live"}


def kill_together(nodes: FileNodes, victims: list[int]) -> None:
    for victim in victims:
        nodes.signal(victim, signal.SIGKILL)
    for victim in victims:
        nodes.kill(victim)


def kills(nodes: FileNodes, args: argparse.Namespace) -> str:
    """one master and two chunkservers killed"""
    with Workload(nodes) as load:
        for turn in range(args.rounds):
            load.wait_for_progress()
            victims = [random.choice(nodes.masters) if turn % 2 else leader(nodes), *random.sample(nodes.chunkservers, 2)]
            kill_together(nodes, victims)
            load.wait_for_progress()
            nodes.start_all(victims)
            nodes.wait_healthy()
    return f"{args.rounds} rounds: {load}"


def blackouts(nodes: FileNodes, args: argparse.Namespace) -> str:
    """all nodes killed at once"""
    with Workload(nodes) as load:
        for _ in range(args.blackouts):
            load.wait_for_progress()
            kill_together(nodes, nodes.ids)
            nodes.start_all()
        load.wait_for_progress()
    nodes.wait_healthy()
    return f"{args.blackouts} times: {load}"


def frozen_replica(nodes: FileNodes, _: argparse.Namespace) -> None:
    """chunkservers freeze and die during one upload"""
    piece, (frozen, killed) = content("piece", 4 * MIB), random.sample(nodes.chunkservers, 2)

    def produce(number: int) -> bytes:
        if number == 3:
            nodes.signal(frozen, signal.SIGSTOP)
            nodes.kill(killed)
        return piece

    nodes.client().put("/file", map(produce, range(10)))
    assert nodes.client().get("/file") == piece * 10
    nodes.signal(frozen, signal.SIGCONT)
    nodes.wait_healthy()


def lost_chunkserver(nodes: FileNodes, args: argparse.Namespace) -> str:
    """a lost chunkserver's chunks are copied"""
    client, piece = nodes.client(), content("piece", 16 * MIB)
    paths = [f"/stored/{number}" for number in range(args.repair_mib // 16)]
    for path in paths:
        client.put(path, piece)
    with Workload(nodes) as load:
        time.sleep(2)
        before_s, load.slowest_s = load.slowest_s, 0
        fullest = max(client.ask("GETHEALTH")["servers"], key=lambda server: server["used"])
        nodes.kill(fullest["node"])
        began = time.monotonic()
        nodes.wait_healthy(900)
        took = time.monotonic() - began
    kill_together(nodes, random.sample([node for node in nodes.chunkservers if node in nodes.processes], 2))
    assert all(client.get(path) == piece for path in paths)
    return f"{fullest['used'] // MIB} MiB in {took:.1f} s, of which {DEAD_AFTER_S} s detection; {load} ({before_s:.2f} s before)"


def replaced_chunkserver(nodes: FileNodes, _: argparse.Namespace) -> str:
    """a chunkserver joins; another is drained and removed"""
    old, new = nodes.chunkservers[0], max(nodes.ids) + 1
    member = partial(nodes.quorate, "member", "--servers", nodes.etcd(1))
    with Workload(nodes) as load:
        load.wait_for_progress()
        nodes.client(old).put("/only-copy", content("only", MIB), replication=1)
        member("add", "--learner", nodes.member(new))
        nodes.chunkservers.append(new)
        nodes.format([new])
        nodes.write_config(new, [*nodes.ids, new], join=True)
        nodes.start_all([new])
        nodes.client().call("PUT", "/", "DRAIN", node=old)
        wait_until("the drain", lambda: any(server["state"] == "drained" for server in nodes.client().ask("GETHEALTH")["servers"]), 180, 0.2)
        nodes.kill(old)
        member("remove", str(old))
        wait_until("chunks on the new server", lambda: nodes.chunk_files(new), 120)
    nodes.wait_healthy()
    assert nodes.client(new).get("/only-copy") == content("only", MIB)
    return str(load)


def undrained_chunkserver(nodes: FileNodes, _: argparse.Namespace) -> None:
    """a running member with the only replica of a chunk cannot be removed"""
    holder, other = nodes.chunkservers[:2]
    remove = partial(nodes.quorate, "member", "--servers", nodes.etcd(1), "remove")
    nodes.client(holder).put("/only-copy", content("only", MIB), replication=1)
    nodes.client(other).put("/three-copies", content("three", MIB))
    wait_until("reports of all replicas", lambda: sum(server["chunks"] for server in nodes.client(1).ask("GETHEALTH")["servers"]) == 4)
    assert "quorate fs drain" in remove(str(holder), expect=(1,))
    remove(str(other))
    wait_until("the exclusion of a removed member that still runs", lambda: other not in live_chunkservers(nodes))
    nodes.client(1).call("PUT", "/", "DRAIN", node=holder)
    wait_until("the drain", lambda: any(server["state"] == "drained" for server in nodes.client(1).ask("GETHEALTH")["servers"]), 60, 0.2)
    remove(str(holder))
    assert nodes.client(1).get("/only-copy") == content("only", MIB)


def overtaken_reader(nodes: FileNodes, _: argparse.Namespace) -> None:
    """compaction moves the bytes that a slow client reads"""
    client, parts = nodes.client(), {f"/part{number}": content(number, 200_000) for number in range(150)}
    for path, part in parts.items():
        client.put(path, part)
        client.put(f"/unwanted{path}", bytes(250_000))
    client.put("/file", b"")
    client.call("POST", "/file", "CONCAT", sources=",".join(parts))
    old = min((path for node in nodes.chunkservers for path in nodes.chunk_files(node)), key=lambda path: path.name).name
    with urllib.request.urlopen(f"http://{nodes.webhdfs(1)}/webhdfs/v1/file?op=OPEN") as paused:
        client.call("DELETE", "/unwanted", "DELETE", recursive="true", skiptrash="true")
        wait_until("the compaction", lambda: any(it.name != old and it.stat().st_size > 29e6 for it in Path(nodes.dir).glob("*/files/chunks/*")), 180, 0.5)
        assert paused.read() == b"".join(parts.values())
    # The old chunk is kept for as long as the reader needs it.
    wait_until("the deletion of the old chunk", lambda: not any(Path(nodes.dir).glob(f"*/files/chunks/{old}")), 180, 0.5)
    assert client.get("/file") == b"".join(parts.values())


CASES = {
    case.__name__: case for case in (kills, blackouts, frozen_replica, lost_chunkserver, replaced_chunkserver, undrained_chunkserver, overtaken_reader)
}


def run(name: str, args: argparse.Namespace) -> object:
    with FileNodes(args.quorate, 3, 5, f"dead_after_ms = {DEAD_AFTER_S * 1000}\n[etcd]\nlearners_max = 6") as nodes:
        nodes.start_all()
        nodes.wait_healthy()
        return CASES[name](nodes, args)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--blackouts", type=int, default=1)
    parser.add_argument("--repair-mib", type=int, default=32, help="the data stored before a chunkserver is lost")
    parser.add_argument("cases", nargs="*", default=list(CASES), help=", ".join(CASES))
    args, results = parser.parse_args(), Record()
    for name in args.cases:
        results.case(CASES[name].__doc__, run, name, args)
    return int(results.close())


sys.exit(main())
