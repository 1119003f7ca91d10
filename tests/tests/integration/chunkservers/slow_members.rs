//! A chunk that is being written moves off a chunkserver that stays slow.

use std::time::Duration;

use anyhow::ensure;
use gfs_tests::{Need, Shape, TIMEOUT, eventually, require};

use super::chunks_of;
use crate::json_lines;
use crate::monitoring::slow_requests::{slow_disk_flag, start_with_slow_disks};

/// The leader needs 30 s to find a slow server, and longer on a busy machine, where the other servers are slow too.
const MOVE_TIMEOUT: Duration = Duration::from_secs(240);

#[tokio::test(flavor = "multi_thread")]
async fn appends_land_once_while_a_slow_member_is_replaced() {
    require!(Need::Program("cc"));
    let cluster = start_with_slow_disks(Shape { chunkservers: 4, ..Shape::default() }).await;
    let (writer, reader) = (cluster.connect().await.unwrap(), cluster.connect().await.unwrap());
    let mut expected = String::from("first\n");
    writer.write("/lines", expected.clone()).replication(3).await.unwrap();
    let file = writer.open("/lines").await.unwrap();
    let slow = chunks_of(&reader, "/lines").await.unwrap()[0].replicas[0].clone();
    let flag = slow_disk_flag(&cluster, &cluster.name_at(&slow.address).unwrap());
    std::fs::write(&flag, "").unwrap();

    let append_and_check = async || {
        let replicas = chunks_of(&reader, "/lines").await?.remove(0).replicas;
        // These come after the lookup, so the last ones go to the new members.
        for _ in 0..10 {
            let line = format!("at {}\n", expected.len());
            expected.push_str(&line);
            file.append(line).await.unwrap();
        }
        ensure!(replicas.len() == 3 && replicas.iter().all(|replica| replica.id != slow.id), "{replicas:?}");
        Ok(())
    };
    eventually("the slow member is replaced", MOVE_TIMEOUT, append_and_check).await.unwrap();
    std::fs::remove_file(flag).unwrap();

    assert_eq!(reader.read("/lines").await.unwrap(), expected.as_bytes());
    let verify = async || {
        let verified = cluster.run_gfs(&["--json", "chunks", "--verify", "/lines"])?;
        ensure!(verified.status.code() != Some(5), "{verified:?}");
        Ok(verified)
    };
    let verified = eventually("all replicas can be read", TIMEOUT, verify).await.unwrap();
    assert_eq!(json_lines(&verified)[0]["verdict"], "alike");
}
