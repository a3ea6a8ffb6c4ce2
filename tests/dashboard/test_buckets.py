"""The S3 page, checked against boto3 on the S3 port."""

import json
import random
import re
import urllib.parse

import pytest

from tests.access.authority import OPENSSL
from tests.access.probes import with_token
from tests.harness import tools
from tests.s3.objects import CLIENTS, INSTALLED

from .guards import replay_changes
from .pages import MARKUP, wait_for_texts

pytestmark = [pytest.mark.release, pytest.mark.needs(tools.CHROMIUM, OPENSSL, CLIENTS)]
ODD_NAME = f"{MARKUP} it's $(touch bad) `x` ä+%41&?#.html"
ODD_KEYS = ["odd/../up", "odd//twice", "odd/line\nbreak\u202e!"]
NAMES = [f"{number:03}" for number in range(130)]
PAGE = b"<script>window.bad = 1</script>"


@pytest.fixture(scope="module", autouse=True)
def s3(shared):
    s3 = shared.admin.s3()
    s3.create_bucket(Bucket="many")
    for key in [f"flat/{name}" for name in NAMES] + ODD_KEYS:
        s3.put_object(Bucket="many", Key=key, Body=key.encode())
    s3.put_object(Bucket="many", Key="page.html", Body=PAGE, ContentType="text/html", ContentDisposition="inline")
    return s3


@pytest.fixture(autouse=True)
def aws_on_the_path(monkeypatch):
    monkeypatch.setenv("PATH", str(INSTALLED / "tools/bin"), prepend=":")


def local_file(console, name, content):
    file = console.home / name
    file.write_bytes(content)
    return file


def download(console, key):
    if not console.uses_shell:
        with console.tab.expect_download() as started:
            console.act(f"Download {key}")
        return started.value.path().read_bytes()
    before = set(console.home.iterdir())
    console.act(f"Download {key}")
    [file] = [it for it in set(console.home.iterdir()) - before if not it.name.startswith(".")]
    content = file.read_bytes()
    file.unlink()
    return content


def follow(console, shown):
    [url], site = re.findall(r"https://\S+", shown), console.user.url("s3")
    assert url.startswith(f"{site}/")
    with with_token(console.cluster).http("s3") as connection:
        return connection.request("GET", url.removeprefix(site))


@pytest.mark.parametrize("uses_shell", [False, True], ids=["submitted", "as the command shown"])
def test_the_life_of_a_bucket(console, s3, uses_shell):
    console.uses_shell = uses_shell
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
    console.check()
    assert download(console, key) == PAGE
    assert download(console, large_key) == large
    assert follow(console, console.act(f"Share {key}", lifetime="1 day")).body == PAGE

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
    assert not (console.home / "bad").exists()
    replay_changes(console)


def test_objects_are_paged_and_odd_keys_work(console, s3):
    for versions in (False, True):
        console.open("s3/many/flat%2F")
        console.type("#s3-versions", versions)
        for button, expected in ((None, NAMES[:100]), ("#s3-next", NAMES[100:]), ("#s3-previous", NAMES[:100])):
            if button:
                console.click(button)
            wait_for_texts(console, "#s3-list .name", *expected)
    console.type("#s3-filter", "12")
    wait_for_texts(console, "#s3-list .name", *NAMES[120:])
    for key in ODD_KEYS:
        console.open("s3/many/" + urllib.parse.quote(key.rpartition("/")[0] + "/", safe=""))
        assert download(console, key) == key.encode()
        assert follow(console, console.act(f"Share {key}")).body == key.encode()
    command = console.begin(f"Delete {ODD_KEYS[-1]}")
    console.close()
    assert command.isascii() and "\n" not in command, command
    console.user.shell(command)
    assert s3.list_objects_v2(Bucket="many", Prefix=ODD_KEYS[-1])["KeyCount"] == 0


def test_bad_input_is_explained(console, s3):
    console.open("s3")
    console.refused("Create a bucket", "name", name=MARKUP)
    console.refused("Create a bucket", "slash", name="many/key")
    console.cluster.quorate("fs mkdir /reports")
    for taken in ("many", "reports"):
        console.refused("Create a bucket", "has this name already", name=taken)
    console.open("s3/many/odd/../")
    wait_for_texts(console, "#s3-list .name", "up")
    console.open("s3/many/flat%2F")
    console.refused("Upload to many/flat/", "exists", (local_file(console, "000", bytes(3 << 20)),))
    assert s3.get_object(Bucket="many", Key="flat/000")["Body"].read() == b"flat/000"
    console.open("s3/none/")
    console.sees("#s3-problem", "does not exist")


def test_a_stored_page_is_saved_and_not_shown(console):
    console.open("s3")
    for query in ("", "?response-content-type=text/html&response-content-disposition=inline"):
        path = console.run(f"import('/dashboard/session.js').then((it) => it.withTicket('/dashboard/s3/many%2Fpage.html{query}'))")
        with console.tab.expect_download() as started:
            console.run(f"location.assign({json.dumps(path)})")
        assert (started.value.suggested_filename, started.value.path().read_bytes()) == ("page.html", PAGE)
        assert console.run("location.href") == f"{console.site}/#s3"


def test_a_scoped_user_reaches_only_what_was_granted(console, s3):
    for bucket in ("inbox", "private"):
        s3.create_bucket(Bucket=bucket)
    console.become(console.cluster.add_user("ann", "status", "s3:inbox", "read:s3:many/flat/"))
    console.open("s3")
    console.sees("#s3-list", "0\u2009B")
    assert "private" not in console.text("#s3-list")
    for path in ("many/size", "private/size", "many%2Fpage.html"):
        assert console.run(f"import('/dashboard/session.js').then((it) => it.fetchWithKey('/dashboard/s3/{path}')).then((it) => it.status)") == 403, path
    share = "import('/dashboard/requests.js').then((it) => it.send('POST', '/dashboard/s3/many%2Fpage.html/link/60'))"
    assert console.run(f"{share}.catch((it) => it.status)") == 403
    console.refused("Create a bucket", "Denied", name="other")
    console.open("s3/private/")
    console.sees("#s3-problem", "Denied")
    console.open("s3/many/flat%2F")
    assert download(console, "flat/001") == b"flat/001"
    console.refused("Delete flat/001", "Denied")
    console.refused("Upload to many/flat/", "Denied", (local_file(console, "note", b"hello"),))
    link = console.act("Share flat/001")
    assert follow(console, link).body == b"flat/001"
    console.open("s3/inbox/")
    console.act("Upload to inbox/", (console.home / "note",))
    console.cluster.quorate("user revoke ann s3")
    console.refused("Delete note", "the grant `s3`")
    assert follow(console, link).status == 403
    replay_changes(console)
