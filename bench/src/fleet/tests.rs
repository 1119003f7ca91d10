//! A short run of the fleet.

use gfs_tests::{TIMEOUT, eventually};

use super::clients::{Load, Mix};
use super::*;

#[test]
fn only_the_last_chunk_of_each_file_is_short() {
    let layout = Layout { servers: 130, chunks: 992, files: 735, is_small: false, code: None };
    for file in 0..layout.files {
        let chunks = layout.chunks_of_file(file);
        let short: Vec<_> =
            chunks.clone().filter(|chunk| layout.length(*chunk) < layout::CHUNK_BYTES).collect();
        assert_eq!(short, [chunks.end - 1]);
    }
    assert_eq!(layout.chunks_of_servers().concat().concat().len(), 3 * 992);
}

#[tokio::test(flavor = "multi_thread")]
async fn hundred_servers_serve_again_after_a_pause_and_repair_a_loss() {
    allow_all_open_files().unwrap();
    let layout = Layout { servers: 100, chunks: 100_000, files: 10_000, is_small: false, code: None };
    let mut fleet = Fleet::prepare(3, layout, false).await.unwrap();
    fleet.restart().await.unwrap();
    let master = &fleet.cluster.masters()[0];
    let has_links = async || {
        let metrics = setup::fetch_page(master, "/metrics").await?;
        let links = metrics.lines().find_map(|line| line.strip_prefix("gfs_master_heartbeat_links_total "));
        ensure!(links.unwrap_or("0").parse::<u32>()? >= 30);
        Ok(())
    };
    eventually("some heartbeats go through links", TIMEOUT, has_links).await.unwrap();
    fleet.outage(Duration::from_secs(4)).await.unwrap();
    fleet.wait_for_healthy_status().await.unwrap();

    let load = Load::start(&fleet, Mix::Paper, 20, 100).await.unwrap();
    let emulated = fleet.emulated.clone().unwrap();
    emulated.machines[0].stop.cancel();
    let lost = emulated.machines[0].replicas.count();
    let is_counted = |status: &gfs_proto::pb::ClusterStatusReply| status.chunks_below_goal > lost / 2;
    fleet.cluster.wait_for_status("the loss is counted", TIMEOUT, is_counted).await.unwrap();
    fleet.cluster.wait_for_status("repair goes on", TIMEOUT, |status| !is_counted(status)).await.unwrap();
    assert!(emulated.copies.load(std::sync::atomic::Ordering::Relaxed) >= lost / 3);
    assert_eq!(load.end().await.unwrap().given_up, 0);
    assert_eq!(*emulated.faults.lock(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn coded_fleet_is_counted_and_drains_a_server() {
    allow_all_open_files().unwrap();
    let layout = Layout { servers: 60, chunks: 100, files: 100, is_small: false, code: "4+2".parse().ok() };
    let mut fleet = Fleet::prepare(1, layout, false).await.unwrap();
    fleet.restart().await.unwrap();
    fleet.drain().await.unwrap();
    let emulated = fleet.emulated.clone().unwrap();
    assert_eq!(emulated.machines[0].replicas.count(), 0);
    assert_eq!(*emulated.faults.lock(), Vec::<String>::new());
}
