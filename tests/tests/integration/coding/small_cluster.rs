//! Three machines with two disks each: the steps of docs/run/small-clusters.md.

use gfs_tests::{Cluster, Role, Shape};

use super::{CHUNK_BYTES, CodedCluster};
use crate::{json_lines, run_once};

#[tokio::test(flavor = "multi_thread")]
async fn three_machines_work_while_one_restarts() {
    let mut cluster = Cluster::prepare(Shape { chunkservers: 6, ..Shape::default() }).unwrap();
    let names = cluster.names(Role::Chunkserver);
    for (index, name) in names.iter().enumerate() {
        cluster.set_flag(name, "--rack", Some(["host1", "host2", "host3"][index / 2])).unwrap();
    }
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    let mut coded = CodedCluster::on(cluster, "4+2").await;
    run_once(&coded.cluster, "set /cold code=4+2 after=0s racks=1", &[]);
    let mut bytes = coded.write_coded("/cold/file", 2 * CHUNK_BYTES).await;

    let run = |line: &str| coded.cluster.run_gfs(&line.split(' ').collect::<Vec<_>>()).unwrap();
    for (line, code) in [
        ("ok-to-stop --rack host2 --enough 1", 0),
        ("ok-to-stop --rack host2 --enough 2", 5),
        ("server maintenance host2", 2),
        ("server maintenance --rack host4", 3),
        ("server maintenance --rack host2 1h", 0),
    ] {
        let output = run(line);
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    }
    for server in json_lines(&run("server list --json")) {
        assert_eq!(server["maintenance_ms"].is_u64(), server["rack"] == "host2", "{server}");
    }

    for name in &names[2..4] {
        coded.cluster.stop_cleanly(name).await.unwrap();
    }
    coded.assert_content("/cold/file", &bytes).await;
    bytes.truncate(2 * CHUNK_BYTES - 1);
    run_once(&coded.cluster, &format!("truncate --size {} /cold/file", bytes.len()), &[]);

    for name in &names[2..4] {
        coded.cluster.restart(name).unwrap();
    }
    run_once(&coded.cluster, "server maintenance --rack host2 --end", &["not in maintenance"]);
    coded.until_coded("/cold/file").await;
    coded.assert_content("/cold/file", &bytes).await;
}
