"""Jobs of Spark and MapReduce in a single process."""

from programs import java, run, spark_job


def test_parquet_table_inherits_its_replication(cluster, home, url, tmp_path):
    # This is the default of neither Hadoop nor gfs.
    cluster.gfs("set", home, "replication=2")
    run(spark_job("partitions", tmp_path, cluster.spark_defaults(), f"{url}/sales"), tmp_path / "log")

    files = [row for row in cluster.rows("find", home) if row["kind"] == "file"]
    assert {row["replication"] for row in files} == {2}
    assert [row["path"] for row in files if not row["path"].endswith((".parquet", "/_SUCCESS"))] == []
    largest = max(files, key=lambda row: row["bytes"])
    assert {len(chunk["replicas"]) for chunk in cluster.rows("chunks", largest["path"])} == {2}


def test_mapreduce_counts_words(cluster, shell, home, url, tmp_path):
    cluster.gfs("mkdir", f"{home}/in")
    cluster.gfs("put", "-", f"{home}/in/three-chunks", text="to be or not to be\n" * 150_000)
    shell("write", f"{url}/in/small", "be quick")
    settings = cluster.settings() | {
        "fs.defaultFS": cluster.url("/"),
        "hadoop.tmp.dir": tmp_path,
        "mapreduce.jobtracker.staging.root.dir": tmp_path,
    }
    run(java("WordCount", settings, f"{home}/in", f"{url}/out"))

    counts = "be\t300001\nnot\t150000\nor\t150000\nquick\t1\nto\t300000\n"
    assert cluster.gfs("cat", f"{home}/out/part-r-00000") == counts
    assert shell("list", f"{url}/out") == ["_SUCCESS 0", f"part-r-00000 {len(counts)}"]
