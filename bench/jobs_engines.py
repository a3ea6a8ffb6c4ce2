"""Word count and sort in Spark, DuckDB and Polars: `jobs_engines.py ENGINE wordcount|sort INPUT OUTPUT`.

Each runs in the virtual environment that has its package, and writes TAB-separated files into the folder OUTPUT.
"""

import os
import sys
from importlib import import_module


def spark(work: str, source: str, target: str) -> None:
    sql, functions = import_module("pyspark.sql"), import_module("pyspark.sql.functions")
    settings = {"spark.driver.host": "127.0.0.1", "spark.driver.memory": "4g", "spark.ui.enabled": "false", "spark.sql.shuffle.partitions": "8"}
    lines = sql.SparkSession.builder.master("local[2]").config(map=settings).getOrCreate().read.text(source)
    if work == "sort":
        lines.sort("value").write.text(target)
    else:
        lines.select(functions.explode(functions.split("value", " ")).alias("word")).groupBy("word").count().write.csv(target, sep="\t")


def duckdb(work: str, source: str, target: str) -> None:
    table = f"read_csv('{source}', header = false, delim = '\t', quote = '', all_varchar = true)"
    counts = f"SELECT word, count(*) FROM (SELECT unnest(string_split(column0, ' ')) AS word FROM {table}) GROUP BY word"
    query = f"FROM {table} ORDER BY column0" if work == "sort" else counts
    os.mkdir(target)
    import_module("duckdb").sql(f"COPY ({query}) TO '{target}/part-0' (FORMAT csv, HEADER false, DELIMITER '\t')")


def polars(work: str, source: str, target: str) -> None:
    library = import_module("polars")
    table = library.scan_csv(source, has_header=False, separator="\t", quote_char=None, infer_schema=False)
    first = library.first()
    result = table.sort(first) if work == "sort" else table.select(word=first.str.split(" ")).explode("word").group_by("word").len()
    os.mkdir(target)
    result.sink_csv(f"{target}/part-0", separator="\t", include_header=False)


if __name__ == "__main__":
    {"spark": spark, "duckdb": duckdb, "polars": polars}[sys.argv[1]](*sys.argv[2:])
