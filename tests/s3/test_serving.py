"""boto3 on three voters and a worker. `LocalCluster` stands for a port without TLS, where boto3 signs and sends bodies differently."""

import hashlib
import io
import random
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from functools import partial

import pytest

from tests.harness import MIB, Cluster, LocalCluster, background, wait_until

from .objects import QUICK_EXPIRY, browse, error_code, keys, path_and_query, read

WORKER = 4


@pytest.fixture(scope="module", params=[Cluster, pytest.param(LocalCluster, marks=pytest.mark.release)])
def shared(request):
    with request.param(workers=1, config=QUICK_EXPIRY) as cluster:
        yield cluster


def total(cluster, metric):
    return sum(node.metrics().get(metric, 0) for node in cluster)


def test_awkward_keys_are_written_and_read_at_any_node(shared, owner, bucket):
    clients, names = [owner.s3(node) for node in shared], ["a", "a/b", "a-b", "a/", "a//b", "../x", "10:30", "é +%&<", "x" * 1024, ".snapshot/s"]
    clients[-1].create_bucket(Bucket=bucket)
    for number, key in enumerate(names):
        clients[number % 4].put_object(Bucket=bucket, Key=key, Body=key.encode() * (number % 3), Metadata={"number": str(number)})
        reply = clients[(number + 1) % 4].get_object(Bucket=bucket, Key=key)
        assert (reply["Body"].read(), reply["Metadata"]) == (key.encode() * (number % 3), {"number": str(number)})
    assert keys(clients[1], bucket) == sorted(names)
    assert f'quorate_s3_requests_total{{operation="PutObject",bucket="{bucket}"}}' in shared[WORKER].metrics()
    clients[-1].delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in names]})
    clients[0].delete_bucket(Bucket=bucket)


def test_one_of_eight_racing_conditional_writers_wins(shared, owner, s3, bucket):
    clients, condition = [owner.s3(node) for node in shared] * 2, {"IfNoneMatch": "*"}
    for turn in range(5):
        calls = [background(error_code, partial(it.put_object, Bucket=bucket, Key="k", Body=f"{turn} {at}", **condition)) for at, it in enumerate(clients)]
        codes = [call.result() for call in calls]
        assert codes.count("PreconditionFailed") == len(clients) - 1
        assert read(s3, bucket, "k").decode() == f"{turn} {codes.index(None)}"
        condition = {"IfMatch": s3.head_object(Bucket=bucket, Key="k")["ETag"]}


def test_a_multipart_upload_and_its_copies_are_written_once(shared, owner, s3, bucket):
    data, before = random.randbytes(9 * MIB), total(shared, "quorate_fs_written_bytes_total")
    owner.s3(WORKER).upload_fileobj(io.BytesIO(data), bucket, "parts")
    s3.copy({"Bucket": bucket, "Key": "parts"}, bucket, "in parts")
    s3.copy_object(Bucket=bucket, Key="whole", CopySource=f"{bucket}/in parts")
    assert read(s3, bucket, "whole") == data
    assert read(s3, bucket, "parts", Range="bytes=8388600-8388620") == data[8388600:8388621]
    assert 0 < total(shared, "quorate_fs_written_bytes_total") - before < 4 * len(data)


def test_a_broken_upload_changes_nothing_and_a_slow_download_keeps_its_bytes(shared, owner, s3, bucket):
    errors = partial(total, shared, 'quorate_s3_client_errors_total{operation="PutObject",bucket=""}')
    old, before = random.randbytes(6 * MIB), errors()
    assert s3.put_object(Bucket=bucket, Key="k", Body=old)["ETag"] == f'"{hashlib.md5(old).hexdigest()}"'
    target = path_and_query(s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"}))
    with owner.socket("s3") as connection:
        connection.sendall(f"PUT {target} HTTP/1.1\r\nHost: {owner.address('s3')}\r\nContent-Length: {3 * MIB}\r\n\r\n".encode() + bytes(2 * MIB))
    wait_until("the end of the broken upload", lambda: errors() > before)
    slow = s3.get_object(Bucket=bucket, Key="k")["Body"]
    s3.put_object(Bucket=bucket, Key="k", Body=b"new")
    assert slow.read() == old


@pytest.mark.parametrize("version", [None, "s3v4"])
def test_presigned_urls_and_forms_allow_only_what_was_signed(owner, s3, bucket, version):
    signer, names = owner.s3(signature_version=version) if version else s3, {"Bucket": bucket, "Key": "a b"}
    url = signer.generate_presigned_url("put_object", {**names, "ContentType": "text/plain"})
    assert browse(owner, url, "PUT", b"put", {"Content-Type": "text/plain"}).status == 200
    url = signer.generate_presigned_url("get_object", names)
    assert browse(owner, url).body == b"put"
    assert [browse(owner, it).status for it in (url, url.replace("a%20b", "other"), url.split("?")[0])] == [200, 403, 403]
    form = signer.generate_presigned_post(bucket, "form", Conditions=[["content-length-range", 1, 5]])
    for key, content, status in [("form", "fits", 204), ("form", "too long", 400), ("other", "fits", 403)]:
        fields = {**form["fields"], "key": key, "file": content}
        body = "".join(f'--B\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in fields.items()) + "--B--\r\n"
        assert browse(owner, form["url"], "POST", body.encode(), {"Content-Type": "multipart/form-data; boundary=B"}).status == status
    assert read(s3, bucket, "form") == b"fits"


@pytest.mark.parametrize("kind", [Cluster, LocalCluster])
def test_a_new_key_is_limited_to_its_bucket(kind):
    """A cluster without users reads its keys from a file."""
    with kind(voters=1) as cluster:
        for name in ("granted", "withheld"):
            cluster.admin.s3().create_bucket(Bucket=name)
        if kind is Cluster:
            ann = cluster.add_user("ann", "s3:granted")
        else:
            ann = cluster.admin.but(s3_key=("limited", "12345678"))
            ann.shell(f"echo limited 12345678 ann granted >>{cluster.data_dir}/s3.keys")
        limited, data = ann.s3(), random.randbytes(MIB)
        wait_until("the new key", lambda: error_code(limited.put_object, Bucket="granted", Key="k", Body=data) is None)
        assert read(limited, "granted", "k") == data
        assert error_code(limited.put_object, Bucket="withheld", Key="k", Body=data) == "AccessDenied"
        assert [it["Name"] for it in limited.list_buckets()["Buckets"]] == ["granted"]
        assert error_code(ann.but(s3_key=(ann.s3_key[0], "87654321")).s3().list_buckets) == "SignatureDoesNotMatch"


def test_without_a_key_only_health_checks_a_public_listing_and_public_objects_are_served(owner, bucket):
    s3 = owner.s3(WORKER)
    s3.create_bucket(Bucket=bucket, ACL="public-read")
    s3.put_object(Bucket=bucket, Key="plain")
    s3.put_object(Bucket=bucket, Key="open", ACL="public-read")
    paths = ["minio/health/cluster", bucket, f"{bucket}/open", f"{bucket}/plain"]
    assert [browse(owner, f"{owner.url('s3', WORKER)}/{path}").status for path in paths] == [200, 200, 200, 403]


def test_objects_are_files_with_snapshots_and_quotas(admin, s3, bucket):
    files, etag = admin.webhdfs(), s3.put_object(Bucket=bucket, Key="in/text", Body=b"one")["ETag"]
    files.call("PUT", f"/{bucket}", "ALLOWSNAPSHOT")
    files.call("PUT", f"/{bucket}", "CREATESNAPSHOT", snapshotname="s")
    files.call("POST", f"/{bucket}/in/text", "APPEND", b" two")
    files.put(f"/{bucket}/out/part-0", b"output")
    assert error_code(s3.get_object, Bucket=bucket, Key="in/text", IfMatch=etag) == "PreconditionFailed"
    assert [read(s3, bucket, key) for key in keys(s3, bucket)] == [b"one two", b"output"]
    s3.delete_object(Bucket=bucket, Key="in/text")
    assert files.get(f"/{bucket}/.snapshot/s/in/text") == b"one"
    files.call("PUT", f"/{bucket}", "SETQUOTA", storagespacequota=100)
    assert error_code(s3.put_object, Bucket=bucket, Key="large", Body=bytes(100)) == "QuotaExceeded"


def test_objects_expire(s3, bucket):
    for key in ("kept", "tmp/gone"):
        s3.put_object(Bucket=bucket, Key=key)
    rule = {"Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Date": datetime(2020, 1, 1, tzinfo=UTC)}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    wait_until("the expiry", lambda: keys(s3, bucket) == ["kept"])


def test_an_old_file_ages_from_its_arrival_in_a_bucket(admin, s3, bucket):
    rules = [{"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 30}},
             {"Status": "Enabled", "Filter": {"Prefix": "z"}, "Expiration": {"Date": datetime(2020, 1, 1, tzinfo=UTC)}}]
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})
    admin.shell(f"""
        mkdir -p old; echo figures >old/a; touch -d '40 days ago' old/a
        quorate fs sync old /{bucket}/synced
        quorate fs put --preserve old/a /{bucket}/put
        quorate fs sync old /{bucket}-source
        quorate fs mv /{bucket}-source /{bucket}/moved""")
    s3.put_object(Bucket=bucket, Key="z")
    wait_until("a search for expired objects", lambda: "z" not in keys(s3, bucket))
    assert keys(s3, bucket) == ["moved/a", "put", "synced/a"]
    for key in keys(s3, bucket):
        head = s3.head_object(Bucket=bucket, Key=key)
        expiry = parsedate_to_datetime(head["Expiration"].split('"')[1])
        assert (expiry - head["LastModified"]).days >= 69


def test_a_new_bucket_refuses_public_acls_until_its_owner_allows_them(admin, owner, s3, bucket):
    admin.quorate(f"fs mkdir /{bucket}-directory")
    for name in (bucket, f"{bucket}-directory"):
        assert error_code(admin.s3().put_object, Bucket=name, Key="k", ACL="public-read") == "AccessDenied"
    s3.delete_public_access_block(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="k", ACL="public-read")
    assert browse(owner, f"/{bucket}/k").status == 200


@pytest.mark.parametrize("shared", [Cluster], indirect=True)
def test_the_homes_need_a_grant_that_names_them(shared, admin):
    """A local cluster has no users."""
    admin.quorate("fs put - /user/ann/pay", input="secret")
    assert error_code(shared.add_user("web", "s3").s3().get_object, Bucket="user", Key="ann/pay") == "AccessDenied"
    for user in (admin, shared.add_user("archive", "s3", "s3:user")):
        assert read(user.s3(), "user", "ann/pay") == b"secret"


@pytest.mark.parametrize("command", ["verify --api s3", "bench s3 --warmup 0 --reads 50 --keys 8 --fill --size 100000"], ids=["verify", "bench"])
def test_our_own_commands_speak_s3(shared, admin, command):
    admin.quorate(f"{command} --servers {','.join(admin.url('s3', node) for node in shared)} --duration 1 --clients 4")
