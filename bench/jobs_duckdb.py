"""Word count and sort in DuckDB: `jobs_duckdb.py wordcount|sort INPUT OUTPUT`.

It runs in the virtual environment that has that package, and writes a TAB-separated file into the folder OUTPUT.
"""

import os
import sys

import duckdb

work, source, target = sys.argv[1:]
table = f"read_csv('{source}', header = false, delim = '\t', quote = '', all_varchar = true)"
counts = f"SELECT word, count(*) FROM (SELECT unnest(string_split(column0, ' ')) AS word FROM {table}) GROUP BY word"
query = f"FROM {table} ORDER BY column0" if work == "sort" else counts
os.mkdir(target)
duckdb.sql(f"COPY ({query}) TO '{target}/part-0' (FORMAT csv, HEADER false, DELIMITER '\t')")
