"""Spark writes a table, adds to it, reads it and replaces it. The script run says where."""

import os

from pyspark.sql import SparkSession

table = os.environ["URL"].replace("https", "swebhdfs").replace("http", "webhdfs") + os.environ["DIR"]
spark = (
    SparkSession.builder.master("local[2]")
    .config("spark.ui.enabled", "false")
    .config("spark.sql.shuffle.partitions", "2")
    .getOrCreate()
)
rows = spark.range(1_000_000).selectExpr("id", "id % 3 as k", "cast(timestamp_seconds(id % 2) as string) as at")
for mode in ("error", "append"):
    rows.write.mode(mode).partitionBy("k", "at").parquet(table)
sums = tuple(spark.read.parquet(table).selectExpr("count(*)", "sum(id)", "count(distinct at)").first())
assert sums == (2_000_000, 999_999_000_000, 2), sums
rows.limit(10).write.mode("overwrite").csv(table)
assert spark.read.csv(table).count() == 10
