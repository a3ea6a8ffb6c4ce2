"""Every kind of user tries every Redis instance, at the Redis and Sentinel ports of a voter and a worker."""

import itertools

import pytest

from tests.harness import wait_until
from tests.redis.chains import refusal, retry

from .probes import WRONG_TOKEN, ask, wait_until_closed, with_token

NODES = (1, 2)
# `sho` and `shop` test that a name is not taken for a prefix.
INSTANCES = {"shop": "", "sho": "", "wide": "--shards 2"}
KEYS = ("app:x", "other")
# Each user's grants, and the keys that these allow in each instance.
USERS = {
    "whole": (["redis@shop"], {"shop": KEYS}),
    "neighbour": (["redis@sho"], {"sho": KEYS}),
    "scoped": (["redis@shop:app:*"], {"shop": KEYS[:1]}),
    "sharded": (["redis@wide:app:*"], {"wide": KEYS[:1]}),
    "mixed": (["redis:app:*", "redis@shop", "redis@sho:other*"], {"default": KEYS[:1], "shop": KEYS, "sho": KEYS[1:]}),
    "plain": (["redis"], {"default": KEYS}),
    "shop": (["etcd", "status", "backup"], {}),
    "boss": (["admin"], dict.fromkeys([*INSTANCES, "default"], KEYS)),
}
REFUSALS = ("-WRONGPASS", "-NOAUTH", "-NOPERM", "there is no Redis instance", "name the instance")


@pytest.fixture(scope="module")
def users(shared):
    """Each key's value names its instance. With one replica, one of the two nodes relays to the other."""
    for name, flags in INSTANCES.items():
        shared.quorate(f"redis create {name} --maxmemory 16M --replicas 1 {flags}")
    for name in [*INSTANCES, ""]:
        with shared.admin.redis(instance=name) as client:
            assert all(retry(client.set, key, name or "default") for key in KEYS)
    strangers = {"removed": shared.add_user("removed", "redis@shop"), "unknown": with_token(shared, WRONG_TOKEN)}
    shared.quorate("user remove removed")
    return strangers | {name: shared.add_user(name, *grants) for name, (grants, _) in USERS.items()}


def send(connection, command):
    """Returns the lines of the reply, and none if it is a refusal."""
    reply = ask(connection, f"{command}\r\n".encode()).decode()
    if any(it in reply for it in REFUSALS):
        return []
    assert reply and not reply.startswith("-"), (command, reply)
    return reply.splitlines()


def connect(user, login, node, service="redis"):
    connection = user.but(certificate=None).socket(service, node)
    send(connection, f"AUTH {login} {user.token}")
    return connection


def readable(user, login, node):
    with connect(user, login, node) as connection:
        return {key: lines[1] for key in KEYS if (lines := send(connection, f"GET {key}"))}


@pytest.mark.parametrize("name", [*USERS, "removed", "unknown"])
def test_a_user_reaches_only_the_granted_instances(users, name):
    user, granted = users[name], USERS[name][1] if name in USERS else {}
    for instance, node in itertools.product([*INSTANCES, "default", "missing"], NODES):
        login = name if instance == "default" else f"{name}.{instance}"
        found = readable(user, login, node)
        # A login without an instance leads a user who has just one Redis grant to that instance.
        if instance == "default" and len(granted) == 1:
            [instance] = granted
            assert readable(user, "", node) == found
        assert found == dict.fromkeys(granted.get(instance, ()), instance), (login, node)
        if instance in ("shop", "sho", "missing"):
            with connect(user, login, node, "sentinel") as sentinel:
                assert ("*2" in send(sentinel, f"SENTINEL GET-MASTER-ADDR-BY-NAME {instance}")) == (instance in granted), (login, node)


def test_a_name_gives_nothing_to_another_token(users):
    for login, name, node in itertools.product(("whole.shop", "boss.shop", "shop", ".shop"), ("neighbour", "plain", "shop", "unknown"), NODES):
        assert "shop" not in readable(users[name], login, node).values(), (login, name, node)


@pytest.mark.parametrize(("name", "instance"), [("scoped", "shop"), ("sharded", "wide")])
def test_a_scope_holds_in_scripts_and_channels(users, name, instance):
    with users[name].redis(instance=instance) as client:
        assert client.eval("return redis.call('GET', KEYS[1])", 1, "app:x") == instance.encode() and client.publish("app:news", "") == 0
        refusal(client.eval, "return redis.call('GET', 'other')", 0)
        for command in ("PUBLISH news text", "SET other 1", "ACL SETUSER mine on nopass ~* +@all", "CONFIG SET maxmemory 1"):
            assert "permission" in refusal(client.execute_command, *command.split()), command


@pytest.mark.usefixtures("users")
def test_a_revocation_ends_only_the_access_to_its_instances(shared):
    user = shared.add_user("loser", "redis@shop", "redis@sho", "redis@wide")
    for change, lost in (("revoke loser redis@shop redis@wide", ("shop", "wide")), ("remove loser", ("sho",))):
        connections = {(name, node): connect(user, f"loser.{name}", node) for name in lost for node in NODES}
        assert all(name in send(it, "GET other") for (name, _), it in connections.items())
        shared.quorate(f"user {change}")
        for (name, node), connection in connections.items():
            wait_until_closed(connection)
            assert not readable(user, f"loser.{name}", node)


@pytest.mark.usefixtures("users")
def test_a_change_of_grants_moves_a_login_only_on_request(shared):
    user = shared.add_user("worker", "redis@shop")
    shared.quorate("user grant worker etcd")
    shared.admin.fails("quorate user grant worker 'read:redis:app:*'", "`default` instead of `shop`", "--move-login")
    shared.admin.fails("""quorate apply --dry-run <(echo 'users.worker.grants = ["redis@sho"]')""", "`sho` instead of `shop`")
    assert set(readable(user, "", 1).values()) == {"shop"}
    shared.quorate("user grant worker redis --move-login")
    wait_until("the new grant", lambda: set(readable(user, "", 1).values()) == {"default"})
    assert set(readable(user, "worker.shop", 1).values()) == {"shop"}
    shared.admin.fails("quorate user revoke worker redis", "`shop` instead of `default`")
    shared.quorate("user revoke worker redis --move-login")
