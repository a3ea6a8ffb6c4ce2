"""What browsers and strict clients get when they read an object."""

import io
import wave
from email.header import decode_header, make_header
from urllib.parse import quote

import pytest

from tests.harness import LocalCluster, tools
from tests.harness.browser import Browser


@pytest.fixture(scope="module")
def shared():
    with LocalCluster(1) as cluster:
        yield cluster


@pytest.mark.needs(tools.CHROMIUM)
def test_a_sound_plays_and_a_page_runs_no_script(s3, bucket):
    def link(content_type, body):
        key = quote(content_type, safe="")
        s3.put_object(Bucket=bucket, Key=key, Body=body, ContentType=content_type)
        return s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": key})

    sound = io.BytesIO()
    with wave.open(sound, "wb") as file:
        file.setparams((1, 2, 8000, 0, "NONE", ""))
        file.writeframes(b"\1\0" * 16000)
    svg = b'<svg xmlns="http://www.w3.org/2000/svg" id="shown"><script>window.ran = true</script></svg>'
    with Browser() as browser:
        with browser.page() as page:
            page.go(link("audio/wav", sound.getvalue()))
            page.wait("the loaded sound", "document.querySelector('video')?.duration === 2")
        for content_type in ("text/html", "image/svg+xml", "audio/wav;a=b,text/html"):
            with browser.page() as page:
                page.go(link(content_type, svg))
                page.wait(content_type, "document.getElementById('shown')")
                assert page.run("[window.origin, window.ran ?? false]") == ["null", False]


def test_metadata_comes_back_in_encoded_words_also_from_copies(shared, s3, bucket):
    """boto3 refuses to send more than ASCII, so a hook adds the raw header."""
    author, title = "J\u00f6rg M\u00fcller", "\u6771\u4eac" * 40
    client = shared.admin.s3()
    client.meta.events.register("before-sign.s3.PutObject", lambda request, **_: request.headers.add_header("x-amz-meta-author", author))
    client.put_object(Bucket=bucket, Key="raw", Body=b"1", Metadata={"title": make_header([(title, "utf-8")]).encode(maxlinelen=0), "plain": "a b"})
    first = s3.head_object(Bucket=bucket, Key="raw")["Metadata"]
    assert all(value.isascii() for value in first.values())
    assert {name: str(make_header(decode_header(value))) for name, value in first.items()} == {"author": author, "title": title, "plain": "a b"}
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/raw")
    s3.put_object(Bucket=bucket, Key="sent-again", Body=b"1", Metadata=first)
    assert [s3.get_object(Bucket=bucket, Key=key)["Metadata"] for key in ("copy", "sent-again")] == [first, first]
