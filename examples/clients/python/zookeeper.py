"""Writes and reads a znode over TLS, with a user's token. See docs/using/clients.md."""

import os

from kazoo.client import KazooClient

certs = os.environ["CERTS"]
client = KazooClient(
    hosts=os.environ["ZK_SERVERS"],
    use_ssl=True,
    check_hostname=True,
    ca=f"{certs}/ca.pem",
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
