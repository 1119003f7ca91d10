"""partitions URL: writes a partitioned Parquet table, changes it, and checks what is read back."""

import sys

from pyspark.sql import SparkSession

DAYS = ["monday", "12:00", "größe 😀", "a/b"]

url = sys.argv[1]
spark = SparkSession.builder.config("spark.hadoop.parquet.hadoop.vectored.io.enabled", True).getOrCreate()


def rows(start, end):
    day = f"array({', '.join(map(repr, DAYS))})[int(id % {len(DAYS)})]"
    return spark.range(start, end).selectExpr("id", "sha2(string(id), 512) as text", f"{day} as day")


def summary(table):
    return table.selectExpr("count(*)", "sum(hash(id, text, day))").first()


rows(0, 10).write.parquet(url, partitionBy="day")
rows(0, 100_000).write.parquet(url, mode="overwrite", partitionBy="day")
rows(100_000, 100_100).write.parquet(url, mode="append", partitionBy="day")
assert summary(spark.read.parquet(url)) == summary(rows(0, 100_100))

monday = rows(0, 100).where("day = 'monday'")
monday.write.option("partitionOverwriteMode", "dynamic").parquet(url, mode="overwrite", partitionBy="day")
assert summary(spark.read.parquet(url)) == summary(rows(0, 100_100).where("day != 'monday'").union(monday))
spark.stop()
