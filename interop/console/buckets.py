"""The S3 page, checked against boto3 on the S3 port."""

import json
import random
import re
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

import boto3
from driver import MARKUP, SITE, Console
from secure_cluster import HOST, S3, Clients, Proof

ODD_NAME = f"{MARKUP} it's $(touch bad) `x` ä+%41&?#.html"
PAGE = b"<script>window.bad = 1</script>"


def client(cluster: Clients) -> Any:
    key = dict(re.findall(r"export AWS_(\w+)=(\w+)\n", (cluster.admin / "s3.env").read_text()))
    return boto3.client("s3", endpoint_url=f"https://{HOST}:{S3}", region_name="us-east-1", verify=str(cluster.admin / "ca.pem"),
                        aws_access_key_id=key["ACCESS_KEY_ID"], aws_secret_access_key=key["SECRET_ACCESS_KEY"])


def local_file(console: Console, name: str, content: bytes) -> Path:
    file = console.cluster.dir / name
    file.write_bytes(content)
    return file


def download(console: Console, key: str) -> bytes:
    before = set(console.cluster.dir.iterdir())

    def saved() -> list[Path]:
        return [it for it in set(console.cluster.dir.iterdir()) - before if it.suffix != ".crdownload" and not it.name.startswith(".")]

    console.act(f"Download {key}")
    console.until("the download", saved)
    [file] = saved()
    content = file.read_bytes()
    file.unlink()
    return content


def fetch_link(console: Console, shown: str) -> bytes:
    [url] = re.findall(r"https://\S+", shown)
    assert url.startswith(f"https://{HOST}:{S3}/"), url
    with urllib.request.urlopen(url, context=console.cluster.context(Proof()), timeout=60) as answer:
        return bytes(answer.read())


def life_of_a_bucket(console: Console) -> None:
    s3 = client(console.cluster)
    large = random.Random(1).randbytes(9 << 20)
    console.open("s3")
    console.act("Create a bucket", name="photos")
    console.click("#s3-list a[href^='#s3/photos']")
    files = (local_file(console, ODD_NAME, PAGE), local_file(console, "large.bin", large))
    console.act("Upload to photos/", files, prefix=f"-{MARKUP}/")
    for file in files:
        assert s3.get_object(Bucket="photos", Key=f"-{MARKUP}/{file.name}")["Body"].read() == file.read_bytes()
        file.unlink()
    key, large_key = (f"-{MARKUP}/{file.name}" for file in files)

    console.click("#s3-list a")
    console.sees("#s3-list", ODD_NAME)
    console.sees("#s3-path", MARKUP)
    console.check_page()
    assert download(console, key) == PAGE
    assert download(console, large_key) == large
    assert fetch_link(console, console.act(f"Share {key}", lifetime="1 day")) == PAGE

    console.act("Enable versioning in photos")
    console.sees("#s3-note", "enabled")
    file = local_file(console, ODD_NAME, b"second")
    console.act(f"Upload to photos/-{MARKUP}/", (file,), replace=True)
    file.unlink()
    console.act(f"Delete {key}")
    console.sees("#s3-list", ODD_NAME, False)
    console.type("#s3-versions", True)
    console.sees("#s3-list", "delete marker")
    versions = s3.list_object_versions(Bucket="photos", Prefix=key)
    assert download(console, key) == b"second"
    console.act(f"Delete version {versions['DeleteMarkers'][0]['VersionId']} of {key}")
    assert s3.get_object(Bucket="photos", Key=key)["Body"].read() == b"second"
    console.act("Suspend versioning in photos")
    assert s3.get_bucket_versioning(Bucket="photos")["Status"] == "Suspended"

    console.open("s3")
    console.sees("#s3-list", "9.0\u2009MiB")
    console.refused("Delete the bucket photos", "not empty")
    for version in s3.list_object_versions(Bucket="photos")["Versions"]:
        s3.delete_object(Bucket="photos", Key=version["Key"], VersionId=version["VersionId"])
    console.act("Delete the bucket photos")
    console.sees("#s3-list", "photos", False)
    assert not (console.cluster.dir / "bad").exists()


def pages_and_odd_keys(console: Console) -> None:
    s3 = client(console.cluster)
    s3.create_bucket(Bucket="many")
    names = [f"{number:03}" for number in range(130)]
    odd = ["odd/../up", "odd//twice", "odd/line\nbreak\u202e!"]
    for key in [f"flat/{name}" for name in names] + odd:
        s3.put_object(Bucket="many", Key=key, Body=key.encode())
    shown = "[...document.querySelectorAll('#s3-list .name')].map((it) => it.textContent).join()"
    for versions in (False, True):
        console.open("s3/many/flat%2F")
        console.type("#s3-versions", versions)
        for button, expected in ((None, names[:100]), ("#s3-next", names[100:]), ("#s3-previous", names[:100])):
            if button:
                console.click(button)
            console.wait("a page of names", f"{shown} === {json.dumps(','.join(expected))}")
    console.type("#s3-filter", "12")
    console.wait("the filtered names", f"{shown} === {json.dumps(','.join(names[120:]))}")
    for key in odd:
        console.open("s3/many/" + urllib.parse.quote(key.rpartition("/")[0] + "/", safe=""))
        assert download(console, key) == key.encode()
        assert fetch_link(console, console.act(f"Share {key}")) == key.encode()
    command = console.begin(f"Delete {odd[-1]}")
    console.close()
    assert command.isascii() and "\n" not in command, command
    console.shell(command)
    assert s3.list_objects_v2(Bucket="many", Prefix=odd[-1])["KeyCount"] == 0


def bad_input(console: Console) -> None:
    console.open("s3")
    console.refused("Create a bucket", "name", name=MARKUP)
    console.refused("Create a bucket", "slash", name="many/key")
    console.open("s3/many/flat%2F")
    console.refused("Upload to many/flat/", "exists", (local_file(console, "000", bytes(3 << 20)),))
    assert client(console.cluster).get_object(Bucket="many", Key="flat/000")["Body"].read() == b"flat/000"
    console.open("s3/none/")
    console.sees("#s3-problem", "does not exist")
    console.check_page()


def stored_page_is_only_saved(console: Console) -> None:
    client(console.cluster).put_object(Bucket="many", Key="page.html", Body=PAGE, ContentType="text/html", ContentDisposition="inline")
    console.open("s3")
    for query in ("", "?response-content-type=text/html&response-content-disposition=inline"):
        console.page.go(SITE + console.page.run(f"import('/dashboard/session.js').then((it) => it.withTicket('/dashboard/s3/many%2Fpage.html{query}'))"))
        file = console.cluster.dir / "page.html"
        console.until("the download", file.exists)
        assert file.read_bytes() == PAGE
        file.unlink()
        assert console.page.run("location.href") == f"{SITE}/#s3"
    console.check_page()


def scoped_user(console: Console) -> None:
    """One may write in `inbox`, and only read one prefix of `many`."""
    s3 = client(console.cluster)
    for bucket in ("inbox", "private"):
        s3.create_bucket(Bucket=bucket)
    console.cluster.quorate("user", "add", "ann", "--grant=status", "--grant=s3:inbox", "--grant=read:s3:many/flat/")
    console.log_in(console.cluster.dir / "ann")
    try:
        console.open("s3")
        console.sees("#s3-list", "0\u2009B")
        assert "private" not in console.text("#s3-list")
        for path in ("many/size", "private/size", "many%2Fpage.html"):
            assert console.page.run(f"import('/dashboard/session.js').then((it) => it.fetchWithKey('/dashboard/s3/{path}')).then((it) => it.status)") == 403, path
        assert console.page.run("import('/dashboard/requests.js').then((it) => it.send('POST', '/dashboard/s3/many%2Fpage.html/link/60')).catch((it) => it.status)") == 403
        console.refused("Create a bucket", "Denied", name="other")
        console.open("s3/private/")
        console.sees("#s3-problem", "Denied")
        console.open("s3/many/flat%2F")
        assert download(console, "flat/001") == b"flat/001"
        console.refused("Delete flat/001", "Denied")
        console.refused("Upload to many/flat/", "Denied", (local_file(console, "note", b"hello"),))
        link = console.act("Share flat/001")
        assert fetch_link(console, link) == b"flat/001"
        console.open("s3/inbox/")
        console.act("Upload to inbox/", (console.cluster.dir / "note",))
        console.cluster.quorate("user", "revoke", "ann", "s3")
        console.refused("Delete note", "the grant `s3`")
        try:
            fetch_link(console, link)
        except urllib.error.HTTPError as error:
            assert error.code == 403
        else:
            raise AssertionError("the link outlives its grant")
    finally:
        console.log_in(console.cluster.admin)
