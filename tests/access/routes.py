"""Every route of the admin port, with a harmless request and what it needs: nothing, any user, or a grant."""

import re

from tests.harness import ROOT, Reply

NOTHING, USER = "nothing", "user"
# Node 99 and job 99 do not exist, and no request has a valid body.
ROUTES = {
    "/health": [("GET", "/health", NOTHING)],
    "/authority": [("GET", "/authority", NOTHING)],
    "/join": [("POST", "/join", NOTHING)],
    "/renew": [("POST", "/renew", NOTHING)],
    "/status": [("GET", "/status", USER)],
    "/ready/{protocol}": [("GET", "/ready/s3", NOTHING)],
    "/grants": [("GET", "/grants", USER)],
    "/findings": [("GET", "/findings", "status")],
    "/cluster": [("GET", "/cluster", USER)],
    "/roles": [("GET", "/roles", USER)],
    "/metrics": [("GET", "/metrics", "status")],
    "/": [("GET", "/", "status")],
    "/dashboard": [("GET", "/dashboard", "status")],
    "/dashboard/{file}": [("GET", "/dashboard/app.js", "status")],
    "/dashboard/player": [("GET", "/dashboard/player", "status")],
    "/dashboard/stream": [("GET", "/dashboard/stream", "status")],
    "/dashboard/clients": [("GET", "/dashboard/clients", "status")],
    "/dashboard/clients/all": [("GET", "/dashboard/clients/all", "status")],
    "/dashboard/me": [("GET", "/dashboard/me", "status")],
    "/dashboard/settings": [("GET", "/dashboard/settings", "status")],
    "/dashboard/history/{step_ms}/{steps}": [("GET", "/dashboard/history/60000/1", "status")],
    "/dashboard/audit/{through_ms}": [("GET", "/dashboard/audit/0", "admin")],
    # These need `status` and `s3` together, which tests/dashboard tries.
    "/dashboard/s3/": [("GET", "/dashboard/s3/", "admin")],
    "/dashboard/s3/{target}": [(method, "/dashboard/s3/none%2Fa", "admin") for method in ("GET", "PUT", "DELETE")],
    "/dashboard/s3/{target}/size": [("GET", "/dashboard/s3/none/size", "admin")],
    "/dashboard/s3/{target}/link/{seconds}": [("POST", "/dashboard/s3/none%2Fa/link/1", "admin")],
    "/dashboard/login": [("GET", "/dashboard/login", NOTHING)],
    "/dashboard/login.js": [("GET", "/dashboard/login.js", NOTHING)],
    "/dashboard/style.css": [("GET", "/dashboard/style.css", NOTHING)],
    "/dashboard/logout": [("POST", "/dashboard/logout", NOTHING)],
    "/dashboard/links": [("POST", "/dashboard/links", "status")],
    "/dashboard/session": [("POST", "/dashboard/session", "status")],
    "/config": [("GET", "/config", "status"), ("POST", "/config", "admin")],
    "/dashboard/sign-in": [("GET", "/dashboard/sign-in", "admin")],
    "/dashboard/edits": [("POST", "/dashboard/edits", "admin")],
    "/dashboard/znodes/": [("GET", "/dashboard/znodes/", "admin")],
    "/dashboard/znodes/{*path}": [("GET", "/dashboard/znodes/a.b", "admin")],
    "/dashboard/watches/znodes/": [("GET", "/dashboard/watches/znodes/", "admin")],
    "/dashboard/watches/znodes/{*path}": [("GET", "/dashboard/watches/znodes/a", "admin")],
    "/dashboard/keys/{revision}/": [("GET", "/dashboard/keys/0/", "admin")],
    "/dashboard/keys/{revision}/{*prefix}": [("GET", "/dashboard/keys/0/a", "admin")],
    "/dashboard/key/{revision}/{*key}": [("GET", "/dashboard/key/0/a", "admin")],
    "/dashboard/watches/keys/": [("GET", "/dashboard/watches/keys/", "admin")],
    "/dashboard/watches/keys/{*prefix}": [("GET", "/dashboard/watches/keys/a", "admin")],
    "/dashboard/webhdfs/v1/": [("GET", "/dashboard/webhdfs/v1/?op=GETHEALTH", "status"), ("GET", "/dashboard/webhdfs/v1/?op=LISTSTATUS", "admin")],
    "/dashboard/webhdfs/v1/{*path}": [("GET", "/dashboard/webhdfs/v1/a?op=OPEN", "admin")],
    "/commands": [("GET", "/commands", "status")],
    "/commands/{name}": [("GET", "/commands/monitor", "status")] + [("GET", f"/commands/{it}", "admin") for it in ("dump", "wchp", "%64ump", "srst")],
    "/commands/snapshot": [("POST", "/commands/snapshot", "backup")],
    "/backup/records": [("GET", "/backup/records", "backup"), ("POST", "/backup/records", "backup")],
    "/backup/schedule": [("GET", "/backup/schedule", "status"), ("PUT", "/backup/schedule", "admin"), ("DELETE", "/backup/schedule", "admin")],
    "/backup/schedule/run": [("POST", "/backup/schedule/run", "admin")],
    "/backup/authority": [("GET", "/backup/authority", "status"), ("PUT", "/backup/authority", "admin"), ("DELETE", "/backup/authority", "admin")],
    "/backup/finished": [("POST", "/backup/finished", "backup")],
    "/backup/services/{name}": [("GET", "/backup/services/etcd", "backup")],
    "/backup/parts/{service}": [("POST", "/backup/parts/none", "backup")],
    "/backup/files/lease/{backup}/{below}": [("POST", "/backup/files/lease/99/0", "backup")],
    "/backup/files/mark/{backup}": [("POST", "/backup/files/mark/none", "backup")],
    "/backup/files/read": [("POST", "/backup/files/read", "backup")],
    "/backup/files/write": [("POST", "/backup/files/write", "admin")],
    "/load/{service}": [("POST", "/load/none", "admin")],
    "/lead/{id}": [("POST", "/lead/99", "members")],
    "/drain/{id}": [("GET", "/drain/99", "status"), ("POST", "/drain/99", "members"), ("DELETE", "/drain/99", "members")],
    "/remove/{id}": [("POST", "/remove/99", "members")],
    "/demote/{id}": [("POST", "/demote/99", "members")],
    "/skip/{group}/{index}": [("POST", "/skip/none/99", "admin")],
    "/clock/confirm/{unix_ms}": [("POST", "/clock/confirm/0", "admin")],
    "/invitations": [("GET", "/invitations", "members"), ("POST", "/invitations", "members")],
    "/invitations/{id}": [("DELETE", "/invitations/none", "members")],
    "/restarts": [("GET", "/restarts", "members"), ("POST", "/restarts", "members"), ("DELETE", "/restarts", "members")],
    "/level": [("GET", "/level", "members")],
    "/level/hold": [("POST", "/level/hold", "members")],
    "/level/finish": [("POST", "/level/finish", "members")],
    "/authority/abandon": [("POST", "/authority/abandon", "admin")],
    "/authority/rotate": [("POST", "/authority/rotate", "admin")],
    "/authority/retire": [("POST", "/authority/retire", "admin")],
    "/users": [("GET", "/users", "admin")],
    "/users/{name}": [(method, "/users/none", "admin") for method in ("POST", "PUT", "DELETE")],
    "/users/{name}/grant": [("POST", "/users/none/grant", "admin")],
    "/users/{name}/revoke": [("POST", "/users/none/revoke", "admin")],
    "/users/{name}/rotate": [("POST", "/users/none/rotate", "admin")],
    "/users/{name}/rotated": [("POST", "/users/none/rotated", "admin")],
    "/users/{name}/keep": [("POST", "/users/none/keep", "admin")],
    "/users/{name}/renew": [("POST", "/users/none/renew", "admin")],
    "/users/{name}/renewed": [("POST", "/users/none/renewed", "admin")],
    "/users/{name}/keys": [("POST", "/users/none/keys", "admin")],
    "/users/{name}/keys/{id}": [("DELETE", "/users/none/keys/none", "admin")],
    "/users/{name}/refusals": [("GET", "/users/none/refusals", "admin")],
    "/jobs": [("GET", "/jobs", "jobs status"), ("POST", "/jobs", "jobs")],
    "/jobs/{id}": [("GET", "/jobs/99", "jobs status")],
    "/jobs/{id}/attempts": [("GET", "/jobs/99/attempts", "jobs status")],
    "/jobs/{id}/kill": [("POST", "/jobs/99/kill", "jobs")],
    "/jobs/{id}/logs/{attempt}": [("GET", "/jobs/99/logs/99-map-0.0", "jobs")],
    "/redis/dry-run": [("POST", "/redis/dry-run", "admin")],
    "/redis/instances": [("GET", "/redis/instances", "status")],
    "/redis/instances/{name}": [(method, "/redis/instances/default", "admin") for method in ("POST", "PATCH", "DELETE")],
    "/redis/instances/{name}/password": [("GET", "/redis/instances/none/password", "admin")],
    "/redis/recover/{chain}": [("POST", "/redis/recover/none", "admin")],
    "/backup/redis": [("GET", "/backup/redis", "backup")],
    "/backup/redis/{name}/{shard}": [("GET", "/backup/redis/none/0", "backup")],
    "/backup/guests": [("GET", "/backup/guests", "backup")],
    "/backup/guests/{name}": [("GET", "/backup/guests/none", "backup"), ("PUT", "/backup/guests/none", "admin")],
    "/guests/{name}": [("PUT", "/guests/none", "guests"), ("DELETE", "/guests/none", "guests")],
    "/guests/{name}/files": [("POST", "/guests/none/files", "guests")],
    "/guests/{name}/logs/{offset}": [("GET", "/guests/none/logs/0", "guests")],
    "/guests/{name}/module/{id}": [("PUT", "/guests/none/module/1", "guests")],
    "/guests/{name}/move": [("DELETE", "/guests/none/move", "guests")],
    "/guests/{name}/move/{node}": [("POST", "/guests/none/move/99", "guests")],
}
REQUESTS = [request for requests in ROUTES.values() for request in requests]


def declared_routes() -> list[tuple[str, str, str]]:
    """The method, the path and the effect of each route in an `admin_routes!`."""
    declaration = re.compile(r'^    \w+ = ([A-Z]+) "(/[^"]*)", [\w()]+, (\w+)', re.MULTILINE)
    texts = {file: file.read_text() for file in (ROOT / "crates").glob("**/src/**/*.rs")}
    # The playground has a port of its own, with a key.
    undeclared = [file for file, text in texts.items() if "playground" not in file.parts and re.search(r'\.route\(\s*"/', text)]
    assert not undeclared, f"{undeclared} serve routes without a declaration"
    return [route for text in texts.values() for route in declaration.findall(text)]


def is_refusal(reply: Reply) -> bool:
    """After the port's check, an edit is refused because editing is off, and a login if the port has no credentials."""
    return reply.status in (401, 403) and b"editing is disabled" not in reply.body and b"logging in needs" not in reply.body
