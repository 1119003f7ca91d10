//! The masters of a metadata volume are a group of their own.

use gfs_tests::{Cluster, ROOT_GROUP, Shape, compare_states};

#[tokio::test]
async fn volume_elects_a_leader_without_the_root_group() {
    let mut cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    cluster.add_volume("/photos", 3).await.unwrap();
    let root_id = cluster.status().await.unwrap().cluster;
    assert_ne!(cluster.status_of("/photos").await.unwrap().cluster, root_id);

    let first = cluster.leader_of("/photos").await.unwrap();
    cluster.pause_group(ROOT_GROUP).unwrap();
    cluster.kill(&first).unwrap();
    assert_ne!(cluster.leader_of("/photos").await.unwrap(), first);

    cluster.resume_group(ROOT_GROUP).unwrap();
    cluster.restart_group("/photos").unwrap();
    cluster.wait_for_volume("/photos").await.unwrap();
    compare_states(&cluster).await.unwrap();
}
