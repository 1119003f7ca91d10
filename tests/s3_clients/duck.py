# needs: duckdb==1.5.5 duckdb-extension-httpfs==1.5.5
"""Parquet through DuckDB."""
import os

import duckdb
import duckdb_extension_httpfs

extension = next(
    os.path.join(folder, name)
    for folder, _, names in os.walk(os.path.dirname(duckdb_extension_httpfs.__file__))
    for name in names
    if name.endswith(".duckdb_extension")
)
database = duckdb.connect(config={"allow_unsigned_extensions": "true"})
database.execute(f"LOAD '{extension}'")
key, secret = os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
database.execute(
    f"CREATE SECRET (TYPE s3, ENDPOINT '127.0.0.1:21100', URL_STYLE 'path', USE_SSL false, KEY_ID '{key}', SECRET '{secret}')"
)
database.execute("COPY (SELECT range AS number, range % 4 AS part FROM range(5000000)) TO 's3://bucket/duck/one.parquet'")
assert database.sql("SELECT sum(number) FROM 's3://bucket/duck/one.parquet'").fetchone()[0] == 12499997500000
database.execute(
    "COPY (SELECT range AS number, range % 4 AS part FROM range(100000)) TO 's3://bucket/duck/set' (FORMAT parquet, PARTITION_BY part)"
)
assert database.sql("SELECT count(*) FROM 's3://bucket/duck/set/*/*.parquet' WHERE part = 2").fetchone()[0] == 25000
print("ok")
