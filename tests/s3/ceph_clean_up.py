"""A pytest plugin that lets Ceph's suite empty its buckets on a server without ListObjectVersions, such as Garage."""

import importlib
from collections.abc import Iterator
from typing import Any


def pytest_configure() -> None:
    suite: Any = importlib.import_module("s3tests.functional")
    list_versions = suite.list_versions

    def list_versions_or_objects(client: Any, bucket: str, batch_size: int) -> Iterator[list[dict[str, str]]]:
        try:
            yield from list_versions(client, bucket, batch_size)
        except suite.ClientError as error:
            if error.response["Error"]["Code"] != "NotImplemented":
                raise
            for upload in client.list_multipart_uploads(Bucket=bucket).get("Uploads", []):
                client.abort_multipart_upload(Bucket=bucket, Key=upload["Key"], UploadId=upload["UploadId"])
            for page in client.get_paginator("list_objects_v2").paginate(Bucket=bucket):
                for listed in page.get("Contents", []):
                    client.delete_object(Bucket=bucket, Key=listed["Key"])

    suite.list_versions = list_versions_or_objects
