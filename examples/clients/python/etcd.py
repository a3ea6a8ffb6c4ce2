"""Writes and reads a key with mutual TLS and password authentication. See docs/using/clients.md."""

import os

import pyetcd

certs = os.environ["CERTS"]
# This client connects to a single server.
host, port = os.environ["ETCD_SERVERS"].split(",")[0].rsplit(":", 1)
with pyetcd.client(
    host=host,
    port=int(port),
    ca_cert=f"{certs}/ca.pem",
    cert_cert=f"{certs}/app.pem",
    cert_key=f"{certs}/app.key",
    user="app",
    password=os.environ["APP_PASSWORD"],
    timeout=10,
) as client:
    client.put("/app", "hello from Python")
    value, _metadata = client.get("/app")
    print(value.decode())
