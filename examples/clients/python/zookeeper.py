"""Writes and reads a znode with mutual TLS and digest authentication. See docs/using/clients.md."""

import os

from kazoo.client import KazooClient

certs = os.environ["CERTS"]
client = KazooClient(
    hosts=os.environ["ZK_SERVERS"],
    use_ssl=True,
    check_hostname=True,
    ca=f"{certs}/ca.pem",
    certfile=f"{certs}/app.pem",
    keyfile=f"{certs}/app.key",
    auth_data=[("digest", f"app:{os.environ['APP_PASSWORD']}")],
)
client.start(timeout=10)
try:
    client.set("/app", b"hello from Python")
    data, _stat = client.get("/app")
    print(data.decode())
finally:
    client.stop()
    client.close()
