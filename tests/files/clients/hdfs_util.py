"""The fixtures that the tests of Python's `hdfs` import as `test.util`, and that its source distribution lacks.

WEBHDFS is the server's HOST:PORT. Running this file writes the tests' input files to `dat/` beside it.
"""

import json
import os
import uuid
from pathlib import Path
from typing import Any

import fastavro
from hdfs import InsecureClient

FIELDS = {"station": "string", "time": "long", "temp": "int"}
SCHEMA = {"type": "record", "name": "test.Weather", "fields": [{"name": name, "type": kind} for name, kind in FIELDS.items()]}
RECORDS = [{"station": f"station-{i % 3}", "time": 1_700_000_000 + 3600 * i, "temp": 7 * i - 20} for i in range(8)]


class _IntegrationTest:
    """Gives each test a client whose root is a new, empty directory."""

    client: Any

    @classmethod
    def setup_class(cls) -> None:
        cls.client = new_client()

    def setup_method(self) -> None:
        self.client = new_client()

    def _read(self, path: str, encoding: str | None = None) -> Any:
        with self.client.read(path, encoding=encoding) as reader:
            return reader.read()

    def _write(self, path: str, data: bytes | str, encoding: str | None = None) -> None:
        self.client.write(path, data, encoding=encoding)

    def _exists(self, path: str) -> bool:
        return self.client.status(path, strict=False) is not None


def new_client() -> Any:
    client = InsecureClient(f"http://{os.environ['WEBHDFS']}", root=f"/hdfs-suite/{uuid.uuid4().hex}", timeout=60)
    client.makedirs("")
    return client


def write_inputs(folder: Path) -> None:
    folder.mkdir()
    (folder / "weather.avsc").write_text(json.dumps(SCHEMA))
    (folder / "weather.jsonl").write_text("".join(json.dumps(record) + "\n" for record in RECORDS))
    with open(folder / "weather.avro", "wb") as file:
        fastavro.writer(file, SCHEMA, RECORDS)


if __name__ == "__main__":
    write_inputs(Path(__file__).with_name("dat"))
