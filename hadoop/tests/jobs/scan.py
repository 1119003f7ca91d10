"""scan URL FILES: writes files, and reads each in a task of its own, in the job group "scan"."""

import sys

from pyspark.sql import SparkSession

url, files = sys.argv[1], int(sys.argv[2])
rows = 1000 * files
spark = SparkSession.builder.config("spark.sql.files.openCostInBytes", "1g").getOrCreate()
spark.range(rows, numPartitions=files).selectExpr("string(id)").write.text(url)
lines = spark.read.text(url)
spark.sparkContext.setJobGroup("scan", "reads each file")
assert sorted(int(row.value) for row in lines.collect()) == list(range(rows))
spark.stop()
