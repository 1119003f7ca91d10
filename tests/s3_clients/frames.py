# needs: s3fs==2026.9.0 pandas==3.1.2 pyarrow==26.0.1
"""Parquet through pandas with s3fs, and through pyarrow's own S3."""
import os

import pandas
import pyarrow.dataset
import pyarrow.fs
import s3fs

frame = pandas.DataFrame({"number": range(100_000), "part": [number % 3 for number in range(100_000)]})
frame.to_parquet("s3://bucket/frames/one.parquet")
assert pandas.read_parquet("s3://bucket/frames/one.parquet").equals(frame)
frame.to_csv("s3://bucket/frames/one.csv", index=False)
assert pandas.read_csv("s3://bucket/frames/one.csv").equals(frame)

files = s3fs.S3FileSystem()
assert sorted(files.ls("bucket/frames")) == ["bucket/frames/one.csv", "bucket/frames/one.parquet"]
with files.open("bucket/frames/large", "wb") as file:
    [file.write(os.urandom(1 << 20)) for _ in range(60)]
assert files.size("bucket/frames/large") == 60 << 20 and files.exists("bucket/frames") and not files.exists("bucket/none")
files.mv("bucket/frames/large", "bucket/frames/moved")
files.rm("bucket/frames", recursive=True)
assert not files.exists("bucket/frames")

arrow = pyarrow.fs.S3FileSystem(endpoint_override="127.0.0.1:21100", scheme="http", region="gfs")
table = pyarrow.Table.from_pandas(frame)
pyarrow.dataset.write_dataset(table, "bucket/set", format="parquet", partitioning=["part"], filesystem=arrow)
found = pyarrow.dataset.dataset("bucket/set", format="parquet", partitioning=["part"], filesystem=arrow)
assert found.count_rows() == 100_000 and found.to_table(filter=pyarrow.dataset.field("part") == 1).num_rows == 33_333
arrow.create_dir("bucket/made/deeper")
assert arrow.get_file_info("bucket/made/deeper").type == pyarrow.fs.FileType.Directory
arrow.delete_dir("bucket/set")
assert arrow.get_file_info("bucket/set").type == pyarrow.fs.FileType.NotFound
print("ok")
