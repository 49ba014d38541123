"""Spark writes a table, adds to it, reads it and replaces it. The script run says where."""

import os

from pyspark.sql import SparkSession

table = os.environ["URL"].replace("https", "swebhdfs").replace("http", "webhdfs") + os.environ["DIR"]
spark = (
    SparkSession.builder.master("local[2]")
    .config("spark.ui.enabled", "false")
    .config("spark.ui.showConsoleProgress", "false")
    .config("spark.sql.shuffle.partitions", "2")
    .config("spark.hadoop.parquet.hadoop.vectored.io.enabled", "false")  # as in docs/guide/webhdfs.md
    .getOrCreate()
)
rows = spark.range(1_000_000).selectExpr("id", "id % 3 as k", "cast(timestamp_seconds(id % 2) as string) as at")
for mode in ("error", "append"):
    rows.write.mode(mode).partitionBy("k", "at").parquet(table)
sums = tuple(spark.read.parquet(table).selectExpr("count(*)", "sum(id)", "count(distinct at)").first())
assert sums == (2_000_000, 999_999_000_000, 2), sums
rows.limit(10).write.mode("overwrite").csv(table)
assert spark.read.csv(table).count() == 10

# Three of 20 columns are 9 of 61 MiB. The budget of the whole day is eight times those three.
wide = spark.range(400_000, numPartitions=1).selectExpr(*(f"xxhash64(id, {i}) as c{i}" for i in range(20)))
wide.write.mode("overwrite").parquet(table)
three = [f"bit_xor(c{i})" for i in (2, 9, 16)]
assert spark.read.parquet(table).selectExpr(*three).first() == wide.selectExpr(*three).first()
