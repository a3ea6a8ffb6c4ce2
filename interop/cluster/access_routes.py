"""Every route of the admin port, with a harmless request and what it needs: nothing, any user, or a grant."""

import re
from pathlib import Path

NOTHING, USER = "nothing", "user"
# Node 99 and job 99 do not exist, and no request has a valid body.
ROUTES = {
    "/health": [("GET", "/health", NOTHING)],
    "/authority": [("GET", "/authority", NOTHING)],
    "/join": [("POST", "/join", NOTHING)],
    "/renew": [("POST", "/renew", NOTHING)],
    "/status": [("GET", "/status", USER)],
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
    "/backup": [("GET", "/backup", "backup")],
    "/backup/records": [("GET", "/backup/records", "backup"), ("POST", "/backup/records", "backup")],
    "/backup/finished": [("POST", "/backup/finished", "backup")],
    "/backup/services/{name}": [("GET", "/backup/services/etcd", "backup")],
    "/backup/files/lease/{backup}/{below}": [("POST", "/backup/files/lease/99/0", "backup")],
    "/backup/files/mark/{backup}": [("POST", "/backup/files/mark/none", "backup")],
    "/backup/files/read": [("POST", "/backup/files/read", "backup")],
    "/backup/files/write": [("POST", "/backup/files/write", "admin")],
    "/lead/{id}": [("POST", "/lead/99", "members")],
    "/drain/{id}": [("GET", "/drain/99", "status"), ("POST", "/drain/99", "members"), ("DELETE", "/drain/99", "members")],
    "/remove/{id}": [("POST", "/remove/99", "members")],
    "/demote/{id}": [("POST", "/demote/99", "members")],
    "/skip/{group}/{index}": [("POST", "/skip/none/99", "admin")],
    "/restart/{id}": [("POST", "/restart/99", "members")],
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
    "/users/{name}": [("POST", "/users/none", "admin"), ("DELETE", "/users/none", "admin")],
    "/users/{name}/grant": [("POST", "/users/none/grant", "admin")],
    "/users/{name}/revoke": [("POST", "/users/none/revoke", "admin")],
    "/users/{name}/rotate": [("POST", "/users/none/rotate", "admin")],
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
    "/redis/instances": [("GET", "/redis/instances", "status")],
    "/redis/instances/{name}": [(method, "/redis/instances/default", "admin") for method in ("POST", "PATCH", "DELETE")],
    "/redis/instances/{name}/password": [("GET", "/redis/instances/none/password", "admin")],
    "/backup/redis": [("GET", "/backup/redis", "backup")],
    "/backup/redis/{name}/{shard}": [("GET", "/backup/redis/none/0", "backup")],
    "/backup/guests": [("GET", "/backup/guests", "backup")],
    "/backup/guests/{name}": [("GET", "/backup/guests/none", "backup"), ("PUT", "/backup/guests/none", "admin")],
    "/guests/{*rest}": [("POST", "/guests/none/files", "guests"), ("GET", "/guests/none/logs/0", "guests"), ("DELETE", "/guests/none", "guests")],
}
REQUESTS = [request for requests in ROUTES.values() for request in requests]


def routes_in_the_source() -> set[str]:
    """The playground has a port of its own, with a key."""
    files = [it for it in (Path(__file__).resolve().parents[2] / "crates").glob("**/src/**/*.rs") if "playground" not in it.parts]
    return {route for file in files for route in re.findall(r'\.route\(\s*"(/[^"]*)"', file.read_text())}


def is_refusal(status: int, body: bytes) -> bool:
    """After the port's check, an edit is refused because editing is off, and a login if the port has no credentials."""
    return status in (401, 403) and b"editing is disabled" not in body and b"logging in needs" not in body
