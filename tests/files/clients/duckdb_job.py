"""DuckDB writes and reads CSV and Parquet through fsspec and the WebHDFS port HOST:PORT."""

import getpass
import sys

import duckdb
import fsspec

ROWS = 300_000
host, port = sys.argv[1].split(":")
database = duckdb.connect(config={"autoinstall_known_extensions": False})
database.register_filesystem(fsspec.filesystem("webhdfs", host=host, port=int(port), user=getpass.getuser()))
database.execute(f"create table rows as select range as id, md5(range::text) as hash from range({ROWS})")

for kind in ("csv", "parquet"):
    for half in (0, 1):
        database.execute(f"copy (from rows where id % 2 = {half}) to 'webhdfs:///duckdb/{half}.{kind}'")
    query = f"select count(*), sum(id) from read_{kind}('webhdfs:///duckdb/*.{kind}') where hash = md5(id::text)"
    found = database.execute(query).fetchone()
    assert found == (ROWS, sum(range(ROWS))), (kind, found)

print(f"DuckDB {duckdb.__version__}: {ROWS:,} rows as CSV and as Parquet")
