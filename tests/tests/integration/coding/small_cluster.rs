//! Three machines with two disks each: the steps of docs/run/erasure-coding.md.

use gfs_tests::{Cluster, Role, Shape};

use super::{CHUNK_BYTES, CodedCluster};
use crate::{complaint, json_lines, run_once};

/// A seventh disk goes into the first machine.
async fn start_three_machines(disks: usize) -> CodedCluster {
    let mut cluster = Cluster::prepare(Shape { chunkservers: disks, ..Shape::default() }).unwrap();
    let names = cluster.names(Role::Chunkserver);
    for (index, name) in names.iter().enumerate() {
        cluster.set_flag(name, "--rack", Some(["host1", "host2", "host3"][index / 2 % 3])).unwrap();
    }
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    let coded = CodedCluster::on(cluster, "4+2").await;
    run_once(&coded.cluster, "set /cold code=4+2 after=0s racks=1", &[]);
    coded
}

#[tokio::test(flavor = "multi_thread")]
async fn three_machines_work_while_one_restarts() {
    let mut coded = start_three_machines(6).await;
    let names = coded.cluster.names(Role::Chunkserver);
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

#[tokio::test(flavor = "multi_thread")]
async fn drain_puts_three_shards_on_a_machine_only_if_accepted() {
    let coded = start_three_machines(7).await;
    let bytes = coded.write_coded("/cold/file", CHUNK_BYTES).await;
    let servers = coded.cluster.status().await.unwrap().servers;
    let server = format!("s{}", servers.iter().find(|server| server.rack == "host2").unwrap().id);
    let refused = coded.cluster.run_gfs(&["server", "drain", &server]).unwrap();
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    assert!(complaint(&refused).contains("`gfs set DIRECTORY racks=0`"), "{refused:?}");

    run_once(&coded.cluster, "set /cold racks=0", &[]);
    run_once(&coded.cluster, &format!("server drain {server}"), &[]);
    coded.until_coded("/cold/file").await;
    coded.assert_content("/cold/file", &bytes).await;
}
