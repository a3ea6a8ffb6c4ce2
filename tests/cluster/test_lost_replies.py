"""The reply of each route that changes something is lost. The command finds out what has happened, or exits with "unknown"."""

import functools

import pytest

from tests.access.routes import declared_routes
from tests.guests.replicas import MODULES, expose_guests
from tests.harness import Cluster, step, tools, wait_until

from .lossy import LossyHost

pytestmark = pytest.mark.needs(tools.GUESTS)

UNKNOWN = None
REPOSITORY = "--repository $PWD/repository --password-file password"
KEYS = '{"keys": [{"kty": "RSA", "n": "AQAB", "e": "AQAB"}]}'
# The route, the command, and a part of the result that it prints. Each row builds on those above it.
ROWS = [
    ("POST /config", "config set files.replication 2", UNKNOWN),
    ("POST /clock/confirm/{unix_ms}", "clock confirm 2020-01-01", UNKNOWN),
    ("POST /skip/{group}/{index}", "log skip --group kv --index 1", UNKNOWN),
    ("POST /dashboard/links", "dashboard", UNKNOWN),
    ("POST /invitations", "invite", UNKNOWN),
    ("DELETE /invitations/{id}", "invite --revoke $(quorate invite)", UNKNOWN),
    ("POST /users/{name}", "user add bob", UNKNOWN),
    ("DELETE /users/{name}", "user remove bob", UNKNOWN),
    ("POST /users/{name}/grant", "user grant ann etcd", UNKNOWN),
    ("POST /users/{name}/revoke", "user revoke ann etcd", UNKNOWN),
    ("PUT /users/{name}", """apply <(echo 'users.ann.grants = ["status"]')""", "grant status"),
    ("POST /load/{service}", "import zookeeper --znode /none --abort", "no import"),
    ("POST /users/{name}/renew", "user renew ann", UNKNOWN),
    ("POST /users/{name}/renewed", "user renew ann", UNKNOWN),
    ("POST /users/{name}/rotate", "user rotate ann", UNKNOWN),
    ("POST /users/{name}/rotated", "user rotate ann --keep-old", "has the credentials of ann"),
    ("POST /users/{name}/keep", "user rotate ann", UNKNOWN),
    ("POST /users/{name}/keys", "user key add ann", UNKNOWN),
    ("DELETE /users/{name}/keys/{id}", "user key remove ann $(quorate user key add ann | sed -n 's/.*KEY_ID=//p')", UNKNOWN),
    ("PUT /issuers/{name}", f"issuer add ci https://issuer.example --jwks <(echo '{KEYS}')", UNKNOWN),
    ("POST /users/{name}/trust", "user trust ann ci sub=ann", UNKNOWN),
    ("POST /users/{name}/distrust", "user distrust ann ci", UNKNOWN),
    ("POST /users/{name}/logout", "user logout ann", UNKNOWN),
    ("DELETE /issuers/{name}", "issuer remove ci", UNKNOWN),
    ("POST /redis/instances/{name}", "redis create shop --maxmemory 8M", UNKNOWN),
    ("PATCH /redis/instances/{name}", "redis set shop --policy allkeys-lru", UNKNOWN),
    ("POST /redis/recover/{chain}", "redis recover shop --accept-loss", UNKNOWN),
    ("POST /jobs", "mr run --mapper 'sleep 600' --input /words --output /counts --detach", "1"),
    ("POST /jobs/{id}/kill", "mr kill 1", "1"),
    ("PUT /guests/{name}", f"guest run kv {MODULES}/kv.wasm --port 7100", "kv runs on"),
    ("PUT /guests/{name}/module/{id}", f"guest upgrade kv {MODULES}/kv.wasm", "kv runs"),
    ("POST /guests/{name}/move/{node}", "guest move kv --to 3", "kv runs on n3"),
    ("DELETE /guests/{name}/move", "guest move kv --to 2", UNKNOWN),
    ("POST /backup/records", f"backup {REPOSITORY}", "holds"),
    ("POST /backup/files/lease/{backup}/{below}", f"backup {REPOSITORY}", "holds"),
    ("POST /backup/files/mark/{backup}", f"backup {REPOSITORY}", "holds"),
    ("POST /backup/finished", f"backup {REPOSITORY}", "holds"),
    ("DELETE /guests/{name}", "guest stop kv", UNKNOWN),
    ("DELETE /redis/instances/{name}", "redis delete shop --yes", UNKNOWN),
    ("POST /backup/files/write", f"restore {REPOSITORY} --path /words --as /again; quorate fs cat /again", "some words"),
    ("POST /redis/instances/{name}", f"restore {REPOSITORY} --instance shop --as copy; quorate redis list", "copy"),
    ("PUT /backup/guests/{name}", f"restore {REPOSITORY} --guest kv", UNKNOWN),
    ("PUT /backup/authority", "backup authority keep --recovery-secret-file secret", UNKNOWN),
    ("DELETE /backup/authority", "backup authority omit", UNKNOWN),
    ("PUT /backup/schedule", f"backup schedule set {REPOSITORY}", UNKNOWN),
    ("POST /backup/schedule/run", "backup schedule run", UNKNOWN),
    ("DELETE /backup/schedule", "backup schedule remove", UNKNOWN),
    ("POST /lead/{id}", "node lead 1", UNKNOWN),
    ("POST /drain/{id}", "node drain 3 --no-wait", UNKNOWN),
    ("DELETE /drain/{id}", "node drain 3 --cancel", UNKNOWN),
    ("POST /demote/{id}", "node demote 99", UNKNOWN),
    ("POST /level/hold", "upgrade --hold", UNKNOWN),
    ("POST /level/finish", "upgrade --finish", UNKNOWN),
    ("POST /restarts", "upgrade --only 3 --run true", UNKNOWN),
    ("DELETE /restarts", "upgrade --cancel", UNKNOWN),
    ("POST /join", "join $(quorate invite --role worker) --dir new --advertise 10.77.0.200 --port-offset 1 --no-start; cat new/quorate.toml", "node = 4"),
    ("POST /remove/{id}", "node remove 4", UNKNOWN),
    ("POST /authority/rotate", "authority rotate", UNKNOWN),
    ("POST /authority/abandon", "authority abandon", UNKNOWN),
    ("POST /authority/retire", "authority retire", UNKNOWN),
]
# This cluster refuses these requests, which the command cannot know. It accepts all others.
REFUSED = {"POST /clock/confirm/{unix_ms}", "POST /skip/{group}/{index}", "POST /demote/{id}", "POST /authority/retire"}
# A command sends these only if a move seems to hang for a minute, or Redis seems to be down.
HIDDEN_FIELDS = {"DELETE /guests/{name}/move": "primary", "POST /redis/recover/{chain}": "state"}
LONG = {"DELETE /guests/{name}/move"}
# Only nodes, browsers and ZooKeeper's tools send these.
WITHOUT_COMMAND = {
    "POST /renew", "POST /commands/snapshot", "POST /dashboard/session", "POST /dashboard/logout", "POST /dashboard/edits",
    "PUT /dashboard/s3/{target}", "DELETE /dashboard/s3/{target}",
}


def test_the_table_has_every_route_that_changes_something():
    changing = {f"{method} {path}" for method, path, effect in declared_routes() if effect == "Change"}
    assert {route for route, _, _ in ROWS} | WITHOUT_COMMAND == changing


def lose_reply(operator, route, command, result):
    """Returns false if the cluster was not ready for the change."""
    done, status = operator.run(f"quorate {command}", route, HIDDEN_FIELDS.get(route, ""))
    if not status and "has not started yet" in done.stderr:
        return False
    assert status, f"the command has not sent the request: {done}"
    if status >= 300 and done.returncode == 2:
        return route in REFUSED
    if result is UNKNOWN:
        assert done.returncode == 2 and "nothing was changed" not in done.stderr, done
    else:
        assert done.returncode == 0 and result in done.stdout, done
    return True


@pytest.mark.parametrize("left_out", [pytest.param(LONG, id="short"), pytest.param(set(), id="all", marks=pytest.mark.long)])
def test_a_lost_reply_is_neither_a_refusal_nor_an_empty_success(left_out):
    with Cluster(prepare=expose_guests) as cluster:
        cluster.admin.shell("quorate user add ann; echo a-long-enough-password >password; echo some words | quorate fs put - /words")
        operator = LossyHost(cluster)
        with operator.relaying():
            for route, command, result in ROWS:
                if route not in left_out:
                    with step(route):
                        wait_until(f"the cluster to accept {route}", functools.partial(lose_reply, operator, route, command, result))
        cluster.wait_for_members()
