"""Writes and reads a key over TLS, with a user's token. See docs/using/clients.md."""

import os

import pyetcd

certs = os.environ["CERTS"]
# This client connects to a single server.
host, port = os.environ["ETCD_SERVERS"].split(",")[0].rsplit(":", 1)
with pyetcd.client(
    host=host,
    port=int(port),
    ca_cert=f"{certs}/ca.pem",
    user="app",
    password=os.environ["APP_PASSWORD"],
    timeout=10,
) as client:
    client.put("/app", "hello from Python")
    value, _metadata = client.get("/app")
    print(value.decode())
