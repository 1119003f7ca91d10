"""stream URL [ROWS FILES BATCH]: copies numbers with a stateful streaming query, one file in each batch.

With all arguments it makes the input, and hangs in that batch until it is killed. Otherwise it resumes, and
prints the output.
"""

import os
import sys
import time
from pathlib import Path

from pyspark import TaskContext
from pyspark.sql import SparkSession, functions

url, *first_run = sys.argv[1:]
spark = SparkSession.builder.config("spark.sql.shuffle.partitions", 2).getOrCreate()
numbers = functions.col("id")
marker = Path("stuck").absolute()

if first_run:
    rows, files, stuck_batch = map(int, first_run)
    spark.range(rows, numPartitions=files).write.json(f"{url}/in")

    @functions.udf("long")
    def hang_in_batch(number):
        task, parent = TaskContext.get(), os.getppid()
        if task.getLocalProperty("streaming.sql.batchId") == str(stuck_batch) and task.partitionId() == 1:
            marker.touch()
            while os.getppid() == parent:
                time.sleep(0.1)
        return number

    numbers = hang_in_batch(numbers)

source = spark.readStream.schema("id long").option("maxFilesPerTrigger", 1).json(f"{url}/in")
# Dropping duplicates puts a state store into the checkpoint. It can't hide a batch that is stored twice.
writer = source.dropDuplicates().select(numbers.alias("id")).writeStream.trigger(availableNow=True)
query = writer.start(f"{url}/out", format="parquet", checkpointLocation=f"{url}/checkpoint")


def wait_until(condition):
    while not condition():
        assert not query.awaitTermination(0.05) or condition(), "the query ended too early"


wait_until(lambda: query.lastProgress)
print("running", flush=True)
if first_run:
    wait_until(marker.exists)
    print("stuck", flush=True)
query.awaitTermination()
print(sorted(row.id for row in spark.read.parquet(f"{url}/out").collect()))
spark.stop()
