"""boto3 with its default settings, on three voters and a worker.

    serving.py --quorate target/release/quorate [--tls]
"""

import argparse
import hashlib
import http.client
import io
import random
import socket
import ssl
import subprocess
import sys
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from typing import Any

from s3_cluster import MIB, TLS, Record, S3Cluster, WebHdfs, error_code, fetch, started, wait_until

NODES = [1, 2, 3, 4]
WORKER = 4


def read(client: Any, bucket: str, key: str, **more: object) -> bytes:
    return bytes(client.get_object(Bucket=bucket, Key=key, **more)["Body"].read())


def keys(client: Any, bucket: str) -> list[str]:
    pages = client.get_paginator("list_objects_v2").paginate(Bucket=bucket, PaginationConfig={"PageSize": 3})
    return [entry["Key"] for page in pages for entry in page.get("Contents", [])]


def metrics(cluster: S3Cluster, node: int) -> dict[str, float]:
    lines = fetch(f"http://{cluster.nodes.members()[node]['admin']}/metrics")[1].decode().splitlines()
    return {name: float(value) for name, _, value in (line.rpartition(" ") for line in lines if line.startswith("quorate_"))}


def awkward_keys(cluster: S3Cluster) -> None:
    """awkward keys are written and read at any node"""
    clients, names = [cluster.client(node) for node in NODES], ["a", "a/b", "a-b", "a/", "a//b", "../x", "10:30", "é +%&<", "x" * 1024, ".snapshot/s"]
    clients[-1].create_bucket(Bucket="awkward")
    for number, key in enumerate(names):
        clients[number % 4].put_object(Bucket="awkward", Key=key, Body=key.encode() * (number % 3), Metadata={"number": str(number)})
        reply = clients[(number + 1) % 4].get_object(Bucket="awkward", Key=key)
        assert (reply["Body"].read(), reply["Metadata"]) == (key.encode() * (number % 3), {"number": str(number)})
    assert keys(clients[1], "awkward") == sorted(names)
    assert 'quorate_s3_requests_total{operation="PutObject",bucket="awkward"}' in metrics(cluster, WORKER)
    clients[-1].delete_objects(Bucket="awkward", Delete={"Objects": [{"Key": key} for key in names]})
    clients[0].delete_bucket(Bucket="awkward")


def races(cluster: S3Cluster) -> None:
    """one of eight racing conditional writers wins"""
    first, clients = cluster.bucket("races"), [cluster.client(node) for node in NODES * 2]
    condition = {"IfNoneMatch": "*"}
    with ThreadPoolExecutor(len(clients)) as pool:
        for turn in range(5):
            calls = [pool.submit(error_code, it.put_object, Bucket="races", Key="k", Body=f"{turn} {at}", **condition) for at, it in enumerate(clients)]
            codes = [call.result() for call in calls]
            assert codes.count("PreconditionFailed") == len(clients) - 1, codes
            assert read(first, "races", "k").decode() == f"{turn} {codes.index(None)}"
            condition = {"IfMatch": first.head_object(Bucket="races", Key="k")["ETag"]}


def large_objects(cluster: S3Cluster) -> None:
    """a multipart upload and its copies are written once"""
    client, data = cluster.bucket("large"), random.randbytes(9 * MIB)
    cluster.client(WORKER).upload_fileobj(io.BytesIO(data), "large", "parts")
    client.copy({"Bucket": "large", "Key": "parts"}, "large", "in parts")
    client.copy_object(Bucket="large", Key="whole", CopySource="large/in parts")
    assert read(client, "large", "whole") == data
    assert read(client, "large", "parts", Range="bytes=8388600-8388620") == data[8388600:8388621]
    assert sum(metrics(cluster, node)["quorate_fs_written_bytes_total"] for node in NODES) < 4 * len(data)


def broken_transfers(cluster: S3Cluster) -> None:
    """a broken upload changes nothing, and a slow download keeps its bytes"""
    client, old = cluster.bucket("broken"), random.randbytes(6 * MIB)
    assert client.put_object(Bucket="broken", Key="k", Body=old)["ETag"] == f'"{hashlib.md5(old).hexdigest()}"'
    url = urllib.parse.urlsplit(client.generate_presigned_url("put_object", {"Bucket": "broken", "Key": "k"}))
    with socket.create_connection((url.hostname, url.port)) as plain:
        connection = ssl.create_default_context(cafile=TLS / "ca.pem").wrap_socket(plain, server_hostname="localhost") if cluster.has_tls else plain
        connection.sendall(f"PUT {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\nContent-Length: {3 * MIB}\r\n\r\n".encode() + bytes(2 * MIB))
        connection.close()
    errors = 'quorate_s3_client_errors_total{operation="PutObject",bucket=""}'
    wait_until("the end of the broken upload", lambda: metrics(cluster, 1).get(errors))
    slow = client.get_object(Bucket="broken", Key="k")["Body"]
    client.put_object(Bucket="broken", Key="k", Body=b"new")
    assert slow.read() == old


def presigned(cluster: S3Cluster) -> None:
    """presigned URLs and forms, in both versions"""
    cluster.bucket("signed")
    for client in [cluster.client(), cluster.client(signature_version="s3v4")]:
        names, kind = {"Bucket": "signed", "Key": "a b"}, {"Content-Type": "text/plain"}
        assert fetch(client.generate_presigned_url("put_object", {**names, "ContentType": "text/plain"}), b"put", "PUT", kind)[0] == 200
        url = client.generate_presigned_url("get_object", names)
        assert [fetch(url), fetch(url.replace("a%20b", "other"))[0], fetch(url.split("?")[0])[0]] == [(200, b"put"), 403, 403]
        form = client.generate_presigned_post("signed", "form", Conditions=[["content-length-range", 1, 5]])
        for key, content, status in [("form", "fits", 204), ("form", "too long", 400), ("other", "fits", 403)]:
            fields = {**form["fields"], "key": key, "file": content}
            body = "".join(f'--B\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in fields.items()) + "--B--\r\n"
            assert fetch(form["url"], body.encode(), "POST", {"Content-Type": "multipart/form-data; boundary=B"})[0] == status
        assert read(client, "signed", "form") == b"fits"


def access(cluster: S3Cluster) -> None:
    """a new key is limited to its bucket"""
    for name in ["granted", "withheld"]:
        cluster.bucket(name)
    cluster.add_key("limited 12345678 ann granted")
    limited = cluster.client(key=("limited", "12345678"))
    wait_until("the new key", lambda: error_code(limited.put_object, Bucket="granted", Key="k") is None)
    assert error_code(limited.put_object, Bucket="withheld", Key="k", Body=bytes(MIB)) == "AccessDenied"
    assert [bucket["Name"] for bucket in limited.list_buckets()["Buckets"]] == ["granted"]
    assert error_code(cluster.client(key=("limited", "87654321")).list_buckets) == "SignatureDoesNotMatch"


def public(cluster: S3Cluster) -> None:
    """without a key, only health checks, a public listing and public objects are served"""
    client = cluster.client(WORKER)
    client.create_bucket(Bucket="public", ACL="public-read")
    client.put_object(Bucket="public", Key="plain")
    client.put_object(Bucket="public", Key="open", ACL="public-read")
    paths = ["minio/health/cluster", "public", "public/open", "public/plain"]
    assert [fetch(f"{cluster.endpoint(WORKER)}/{path}")[0] for path in paths] == [200, 200, 200, 403]


def one_tree(cluster: S3Cluster) -> None:
    """objects are files, with snapshots and quotas"""
    client, address = cluster.bucket("tree"), cluster.nodes.members()[1]["webhdfs"]
    files = WebHdfs(address)
    if cluster.has_tls:
        files.connection = http.client.HTTPSConnection(address, context=ssl.create_default_context(cafile=TLS / "ca.pem"))
    etag = client.put_object(Bucket="tree", Key="in/text", Body=b"one")["ETag"]
    files.call("PUT", "/tree", "ALLOWSNAPSHOT")
    files.call("PUT", "/tree", "CREATESNAPSHOT", snapshotname="s")
    files.call("POST", "/tree/in/text", "APPEND", b" two")
    files.put("/tree/out/part-0", b"output")
    assert error_code(client.get_object, Bucket="tree", Key="in/text", IfMatch=etag) == "PreconditionFailed"
    assert [read(client, "tree", key) for key in keys(client, "tree")] == [b"one two", b"output"]
    client.delete_object(Bucket="tree", Key="in/text")
    assert files.get("/tree/.snapshot/s/in/text") == b"one"
    files.call("PUT", "/tree", "SETQUOTA", storagespacequota=100)
    assert error_code(client.put_object, Bucket="tree", Key="large", Body=bytes(100)) == "QuotaExceeded"


def expiry(cluster: S3Cluster) -> None:
    """objects expire"""
    client = cluster.bucket("expiry")
    for key in ["kept", "tmp/gone"]:
        client.put_object(Bucket="expiry", Key=key)
    rule = {"Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Date": datetime(2020, 1, 1, tzinfo=UTC)}}
    client.put_bucket_lifecycle_configuration(Bucket="expiry", LifecycleConfiguration={"Rules": [rule]})
    wait_until("the expiry", lambda: keys(client, "expiry") == ["kept"], 60, 0.2)


def commands(cluster: S3Cluster) -> None:
    """quorate verify and quorate bench"""
    servers = ["--servers", ",".join(map(cluster.endpoint, NODES)), "--seconds", "1", "--clients", "4"]
    for words in ["verify --api s3", "bench s3 --warmup 0 --reads 50 --keys 8 --fill --size 100000"]:
        environment = {**cluster.environment, **({"QUORATE_ADMIN_CA": str(TLS / "ca.pem")} if cluster.has_tls else {})}
        done = subprocess.run([cluster.nodes.binary, *words.split(), *servers], env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--tls", action="store_true")
    args, record = parser.parse_args(), Record()
    with started(args.quorate, args.tls, workers=1) as cluster:
        for case in [awkward_keys, races, large_objects, broken_transfers, presigned, access, public, one_tree, expiry, commands]:
            record.case(case.__doc__, case, cluster)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
