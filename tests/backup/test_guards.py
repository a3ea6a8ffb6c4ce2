"""Backups, restores and imports refuse what would lose data, unless a flag names the loss."""

import pytest

from tests.harness import Cluster, LocalCluster

from .repository import Repository, password_flag


@pytest.fixture(scope="module")
def single():
    with Cluster(1) as cluster:
        yield cluster


def test_a_schedule_prunes_only_its_own_backups(single, tmp_path):
    repository = Repository(single.admin, tmp_path / "backups", password_flag(tmp_path))
    with LocalCluster(1) as neighbour:
        foreign = [neighbour.admin.json(f"backup --scheduled --repository {repository.source}")["id"] for _ in range(2)]
    manual = [repository.back_up()["id"] for _ in range(2)]
    repository.run("backup schedule set --keep-last 1 --wait")
    latest = single.admin.json("backup schedule run --wait")["runs"][0]["backup"]
    single.quorate("backup schedule remove")
    assert repository.ids() == [*foreign, *manual, latest]
    assert repository.run("backup prune --only manual --keep-last 1")["removed"] == manual[:1]
    assert not repository.run(f"restore --backup {latest} --to {tmp_path}/n1")["left_out"]
