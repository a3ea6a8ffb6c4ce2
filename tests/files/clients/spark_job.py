"""Spark writes and reads text and Parquet through the WebHDFS port HOST:PORT."""

import sys

from pyspark.sql import SparkSession

ROWS = 200_000
settings = {
    "spark.ui.enabled": "false",
    "spark.sql.shuffle.partitions": "2",
    # Small splits make Spark seek inside the files.
    "spark.sql.files.maxPartitionBytes": "512k",
}
spark = SparkSession.builder.master("local[2]").config(map=settings).getOrCreate()
root = f"webhdfs://{sys.argv[1]}/spark-{spark.version}"
table = spark.range(ROWS).selectExpr("id", "concat('é line ', id) as line", "concat('a b+', id % 3) as part")

table.select("line").write.mode("overwrite").text(f"{root}/text")
found = spark.read.text(f"{root}/text").selectExpr("count(*)", "sum(cast(substr(value, 8) as long))").first()
assert tuple(found) == (ROWS, sum(range(ROWS))), found

for mode in ("append", "overwrite", "append"):
    table.write.mode(mode).partitionBy("part").parquet(f"{root}/parquet")
sums = dict(spark.read.parquet(f"{root}/parquet").groupBy("part").sum("id").collect())
assert sums == {f"a b+{part}": 2 * sum(range(part, ROWS, 3)) for part in range(3)}, sums

print(f"Spark {spark.version}: {ROWS:,} rows as text and as partitioned Parquet")
spark.stop()
