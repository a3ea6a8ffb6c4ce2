"""Tries every Redis instance, at the Redis and Sentinel ports of a voter and a worker, as every kind of user. Only what was granted may succeed.

    access_instances.py --quorate BINARY

`access.py` has the same table for the other services, and for the instance `default`.
"""

import argparse
import itertools
import sys
from pathlib import Path

import redis

sys.path.append(str(Path(__file__).resolve().parents[1] / "redis"))
from instance_cluster import HOST, REDIS, SENTINEL, InstanceCluster, Proof, Record, eventually, namespaces, refusal, wait_until

NODES = (1, 2)
# `sho` and `shop` test that a name is not taken for a prefix.
INSTANCES = {"shop": [], "sho": [], "wide": ["--shards", "2"]}
KEYS = ("app:x", "other")
# Each user's grants, and the keys that these allow in each instance.
USERS: dict[str, tuple[list[str], dict[str, tuple[str, ...]]]] = {
    "whole": (["redis@shop"], {"shop": KEYS}),
    "neighbour": (["redis@sho"], {"sho": KEYS}),
    "scoped": (["redis@shop:app:*"], {"shop": KEYS[:1]}),
    "sharded": (["redis@wide:app:*"], {"wide": KEYS[:1]}),
    "mixed": (["redis:app:*", "redis@shop", "redis@sho:other*"], {"default": KEYS[:1], "shop": KEYS, "sho": KEYS[1:]}),
    "plain": (["redis"], {"default": KEYS}),
    "shop": (["etcd", "status", "backup"], {}),
    "boss": (["admin"], dict.fromkeys([*INSTANCES, "default"], KEYS)),
}


def url(login: str, token: str, port: int) -> str:
    return f"rediss://{login}:{token}@{HOST}:{port}"


def reads(cluster: InstanceCluster, login: str, token: str, node: int) -> dict[str, str]:
    """The keys that a login can read. Their values name their instance."""
    found = {}
    with cluster.client(url(login, token, REDIS + node - 1)) as client:
        for key in KEYS:
            try:
                found[key] = client.get(key).decode()
            except (redis.AuthenticationError, redis.exceptions.NoPermissionError):
                pass
            except redis.ResponseError as error:
                assert "there is no Redis instance" in str(error) or "name the instance" in str(error), error
    return found


def finds(cluster: InstanceCluster, login: str, token: str, node: int, instance: str) -> bool:
    with cluster.client(url(login, token, SENTINEL + node - 1)) as client:
        try:
            return bool(client.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", instance))
        except (redis.AuthenticationError, redis.ResponseError):
            return False


def every_user_at_every_instance(cluster: InstanceCluster, tokens: dict[str, str]) -> str:
    wrong, attempts = [], list(itertools.product(tokens, [*INSTANCES, "default", "missing"], NODES))
    for user, instance, node in attempts:
        allowed = USERS.get(user, ([], {}))[1].get(instance, ())
        login = user if instance == "default" else f"{user}.{instance}"
        found = reads(cluster, login, tokens[user], node)
        # A login without an instance leads a user who has just one Redis grant to that instance.
        if instance == "default" and len(own := USERS.get(user, ([], {}))[1]) == 1:
            ((instance, allowed),) = own.items()
            assert reads(cluster, "", tokens[user], node) == found
        if found != dict.fromkeys(allowed, instance):
            wrong.append((login, node, found))
        if instance in ("shop", "sho", "missing") and finds(cluster, login, tokens[user], node, instance) != bool(allowed):
            wrong.append((login, node, {"Sentinel": instance}))
    assert not wrong, wrong
    return f"{len(attempts)} logins"


def a_name_gives_nothing_to_another_token(cluster: InstanceCluster, tokens: dict[str, str]) -> None:
    for login, user, node in itertools.product(("whole.shop", "boss.shop", "shop", ".shop"), ("neighbour", "plain", "shop", "unknown"), NODES):
        assert "shop" not in reads(cluster, login, tokens[user], node).values(), (login, user, node)


def a_scope_holds_in_scripts_and_channels(cluster: InstanceCluster, tokens: dict[str, str]) -> None:
    for user, instance in (("scoped", "shop"), ("sharded", "wide")):
        client = cluster.client(url(f"{user}.{instance}", tokens[user], REDIS))
        assert client.eval("return redis.call('GET', KEYS[1])", 1, "app:x") == instance.encode() and client.publish("app:news", "") == 0
        refusal(client.eval, "return redis.call('GET', 'other')", 0)
        for command in ("PUBLISH news text", "SET other 1", "ACL SETUSER mine on nopass ~* +@all", "CONFIG SET maxmemory 1"):
            assert "permission" in refusal(client.execute_command, *command.split()), command


def a_revoked_grant_ends_its_connections_only(cluster: InstanceCluster, _: dict[str, str]) -> None:
    urls = cluster.add_user("loser", "redis@shop", "redis@sho", "redis@wide")
    clients = {(name, node): cluster.client(urls[name], node, single_connection_client=True) for name in urls for node in NODES}
    assert all(client.get("other") == name.encode() for (name, _), client in clients.items())

    def is_refused(client: redis.Redis) -> bool:
        try:
            client.get("other")
        except (redis.ConnectionError, redis.exceptions.NoPermissionError):
            return True
        return False

    cluster.quorate("user", "revoke", "loser", "redis@shop", "redis@wide")
    wait_until("the end of the access", lambda: all(is_refused(client) for (name, _), client in clients.items() if name != "sho"), 60)
    for node in NODES:
        eventually("a login with the remaining grant", cluster.client(urls["sho"], node).get, "other")
    cluster.quorate("user", "remove", "loser")
    wait_until("the end of all access", lambda: all(map(is_refused, clients.values())), 60)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    args, record = parser.parse_args(), Record()
    namespaces.enter()
    with InstanceCluster(args.quorate, "--nodes", "1", "--workers", "1") as cluster:
        # With one replica, one of the two nodes relays to the other.
        for name, options in INSTANCES.items():
            cluster.instances.create(name, "--maxmemory", "16M", "--replicas", "1", *options)
        tokens = {name: Proof.of(cluster.add(name, *grants)).token for name, (grants, _) in USERS.items()}
        tokens |= {"removed": Proof.of(cluster.add("removed", "redis@shop")).token, "unknown": "0" * 64}
        cluster.quorate("user", "remove", "removed")
        cluster.add("last", "status")
        for name, key in itertools.product([*INSTANCES, "default"], KEYS):
            assert cluster.client(cluster.admin_url(name if name in INSTANCES else None)).set(key, name)
        for case in (every_user_at_every_instance, a_name_gives_nothing_to_another_token, a_scope_holds_in_scripts_and_channels, a_revoked_grant_ends_its_connections_only):
            record.case(case.__name__.replace("_", " "), case, cluster, tokens)
        if record.failed:
            print(cluster.logs())
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
