"""Each scenario of the simulators, from a fresh seed on. `cargo test` runs the first few seeds of each."""

import json
import os

import pytest

from tests.harness import QUORATE, ROOT, run, tools
from tests.harness.isolation import online

pytestmark = pytest.mark.long

# The seeds of one run. Every run tries others, and --scale multiplies them.
SEEDS = {
    "cluster": 200, "raft": 1000, "roster": 100, "upgrade": 100, "replacement": 100, "management": 200, "isolation": 200, "together": 100,
    "clocks": 500, "views": 100, "loads": 200, "divergence": 100, "lab": 10, "regression": 10,
    "zk": 100, "ready-file": 100, "kv": 100, "kv-locks": 200, "kv-lab": 2,
    "files": 200, "files-workers": 200, "files-coded": 200, "stripes": 200, "s3": 200, "pages": 50, "namespace": 50,
    "chain": 5000, "chain-views": 1000, "chain-placement": 200, "chain-supervision": 200, "chain-durability": 100, "chain-outage": 200, "chain-divergence": 100,
    "chain-instances": 30, "chain-shared-lease": 100, "redis": 100, "redis-gateway": 100, "redis-reshard": 200,
    "jobs": 200, "jobs-workers": 200, "jobs-lab": 1,
}
GUESTS = "--release --manifest-path guest/Cargo.toml --test simulation --"
# The simulations that are Rust tests: how many seeds or rounds, the variables that choose them, and the arguments of `cargo test`.
RUST_TESTS = {
    "hostile-packets": (2_000_000, "FUZZ_SEED={first} FUZZ_ROUNDS={count}", "-p quorate-zookeeper --test service fuzz"),
    "guests": (600, "GUEST_SEED={first} GUEST_SEEDS={count}", f"{GUESTS} random_faults every_kill_point new_backups"),
    "durable-guests": (50, "GUEST_SEED={first} GUEST_SEEDS={count}", f"{GUESTS} durability"),
    "backups": (200, "BACKUP_SEEDS={first}..{last}", "-p quorate-backup --test simulation"),
    "scheduled-backups": (100, "SCHEDULE_SEED={first} SCHEDULE_SEEDS={count}", "-p quorate-controller --test suite backups::after_any_faults"),
}


def simulate(*arguments):
    run(QUORATE, "sim", *arguments, stdout=None, timeout=None)


@pytest.mark.parametrize("scenario", SEEDS)
def test_scenario(scenario, seed, scaled):
    simulate(scenario, "--seed", seed, "--seeds", scaled(SEEDS[scenario]))


@pytest.mark.release
def test_every_scenario_briefly(seed, scaled):
    for scenario, seeds in SEEDS.items():
        simulate(scenario, "--seed", seed, "--seeds", scaled(seeds // 10))


def test_a_thousand_workers(seed, scaled):
    simulate("files-scale", "--workers", scaled(1000), "--chunks", scaled(1_000_000), "--seed", seed)


@pytest.mark.parametrize("name", RUST_TESTS)
def test_simulation_in_rust(name, seed, scaled):
    count, variables, arguments = RUST_TESTS[name]
    line = f"{variables.format(first=seed, count=scaled(count), last=seed + scaled(count))} cargo test {arguments}"
    printed = online(lambda: run("sh", "-c", line, cwd=ROOT, timeout=None)).stdout
    assert "test result: ok." in printed and " 0 passed" not in printed, printed


@pytest.mark.release
@pytest.mark.needs(tools.Script(".ci/run clippy"))
def test_both_builds_simulate_alike(seed):
    def trace(binary):
        return json.loads(run(binary, "sim", "raft", "--seed", seed, "--seeds", 30, "--json").stdout.splitlines()[-1])["trace_hash"]

    assert trace(ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/quorate") == trace(QUORATE) == trace(QUORATE)
