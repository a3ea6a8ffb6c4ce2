"""Python libraries that bring their own S3 client. test_clients.py runs each as `libraries.py NAME BUCKET`."""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor


def parquet(bucket: str) -> None:
    import pandas as pd
    import s3fs

    frame = pd.DataFrame({"day": [number % 3 for number in range(30_000)], "value": range(30_000)})
    files = s3fs.S3FileSystem()
    frame.to_parquet(f"{bucket}/table", partition_cols=["day"], filesystem=files)
    files.copy(f"{bucket}/table", f"{bucket}/copy", recursive=True)
    files.rm(f"{bucket}/table", recursive=True)
    assert files.ls(bucket, refresh=True) == [f"{bucket}/copy"]
    assert sorted(pd.read_parquet(f"{bucket}/copy", filesystem=files)["value"]) == list(range(30_000))


def delta(bucket: str) -> None:
    import pyarrow as pa
    from deltalake import CommitProperties, DeltaTable, write_deltalake

    def append(writer: int) -> None:
        for number in range(5):
            write_deltalake(url, pa.table({"row": [10 * writer + number]}), mode="append", commit_properties=CommitProperties(max_commit_retries=100))

    url = f"s3://{bucket}/table"
    append(4)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(append, range(4)))
    table = DeltaTable(url)
    assert table.version() == 24
    # With the pyarrow engine, Python sometimes aborts as it exits.
    rows = table.to_pyarrow_table(engine="datafusion")["row"].to_pylist()
    assert sorted(rows) == [10 * writer + number for writer in range(5) for number in range(5)]


def slate(bucket: str) -> None:
    from slatedb.uniffi import DbBuilder, Error, ObjectStore

    async def run() -> None:
        store = ObjectStore.resolve(f"s3://{bucket}")
        first = await DbBuilder("db", store).build()
        await first.put(b"key", b"first")
        await first.flush()
        second = await DbBuilder("db", store).build()
        try:
            await first.put(b"key", b"fenced")
            await first.flush()
        except Error:
            assert await second.get(b"key") == b"first"
            await second.shutdown()
        else:
            raise AssertionError("the first writer was not fenced")

    asyncio.run(run())


if __name__ == "__main__":
    {"parquet": parquet, "delta": delta, "slate": slate}[sys.argv[1]](sys.argv[2])
