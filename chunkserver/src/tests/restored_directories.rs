//! Tests of servers on an older copy of their data directory. The master knows newer stamps of the directory.

use std::time::Duration;

use gfs_memory_files::{Fault, FileOperation};
use gfs_proto::{Error, Result};
use rustix::io::Errno;

use super::{CHUNK, Cluster, until};

impl Cluster {
    /// Stops a server cleanly, after its commit marks are on the disk.
    async fn stop(&mut self, server: usize) {
        tokio::time::sleep(5 * crate::TIDY_PERIOD).await;
        let server = &mut self.servers[server - 1];
        server.stop.cancel();
        server.task.take().unwrap().await.unwrap().unwrap();
    }

    /// Starts a stopped server again, and waits until it has registered.
    async fn start_again(&mut self, server: usize) {
        let (master, before) = (self.master.clone(), self.master.0.lock().beats(server));
        self.restart(server - 1).await;
        until("the server has registered again", || master.0.lock().beats(server) > before + 2).await;
    }

    /// Restarts server 2 on an older copy of its directory. The copy lacks the last append, which the server
    /// had applied, but has the same version of the chunk.
    async fn with_an_older_copy() -> Self {
        let mut cluster = Self::start(2).await;
        cluster.grant(1, &[1, 2], &[]).await.unwrap();
        let first = cluster.mutation(1);
        cluster.append(1, &first, b"old ").await.unwrap();
        // Wait until the commit mark is on the disk, so that the copy has it.
        tokio::time::sleep(5 * crate::TIDY_PERIOD).await;
        let copy = cluster.servers[1].files.duplicate();
        copy.kill();
        let second = cluster.mutation(1);
        cluster.append(1, &second, b"new").await.unwrap();
        assert_eq!(&cluster.read(2, 1).await[..], b"old new");
        // At each start, the server sends the master a new stamp of its data directory.
        cluster.stop(2).await;
        cluster.start_again(2).await;
        cluster.stop(2).await;
        cluster.servers[1].files = copy;
        cluster.start_again(2).await;
        cluster
    }
}

#[tokio::test(start_paused = true)]
async fn outdated_directory_serves_reads_only_after_a_grant() {
    let cluster = Cluster::with_an_older_copy().await;
    let refused: Result<_> = Err(Error::NotValidated { handle: CHUNK, damaged: false });
    for _ in 0..20 {
        assert_eq!(cluster.read_once(2, 1).await, refused);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let reported =
        |report: &gfs_proto::pb::ReportRequest| report.replicas.iter().any(|replica| replica.restored);
    assert!(cluster.master.0.lock().reports.iter().any(reported));
    cluster.grant(2, &[2, 1], &[1, 2]).await.unwrap();
    for server in [1, 2] {
        assert_eq!(&cluster.read(server, 2).await[..], b"old new");
    }
}

#[tokio::test(start_paused = true)]
async fn outdated_replica_is_used_if_no_newer_one_is_left() {
    let mut cluster = Cluster::with_an_older_copy().await;
    cluster.kill(0).await;
    cluster.grant(2, &[2], &[2]).await.unwrap();
    assert_eq!(&cluster.read(2, 2).await[..], b"old ");
}

#[tokio::test(start_paused = true)]
async fn restarted_member_applies_nothing_before_a_leader_answers() {
    let mut cluster = Cluster::start(2).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    cluster.stop(2).await;
    cluster.master.0.lock().silent = true;
    cluster.start_again(2).await;
    let mutation = cluster.mutation(1);
    let mut append = std::pin::pin!(cluster.append(1, &mutation, b"late"));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut append).await.is_err());
    cluster.master.0.lock().silent = false;
    append.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn read_only_disk_stores_no_version_before_a_leader_answers() {
    let mut cluster = Cluster::start(2).await;
    cluster.grant(1, &[1], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    cluster.append(1, &mutation, b"last copy").await.unwrap();
    cluster.stop(1).await;
    cluster.servers[0].files.inject(Fault::new(&[FileOperation::Lock], Errno::ROFS));
    cluster.master.0.lock().silent = true;
    cluster.start_again(1).await;
    assert!(matches!(cluster.grant(2, &[1, 2], &[1]).await, Err(Error::Busy { .. })));
    cluster.master.0.lock().silent = false;
    cluster.read(1, 1).await;
    cluster.grant(2, &[1, 2], &[1]).await.unwrap();
    assert_eq!(&cluster.read(2, 2).await[..], b"last copy");
}

#[tokio::test(start_paused = true)]
async fn up_to_date_copy_of_a_directory_serves_at_once() {
    let mut cluster = Cluster::start(2).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    cluster.append(1, &mutation, b"kept").await.unwrap();
    cluster.stop(2).await;
    let copy = cluster.servers[1].files.duplicate();
    copy.kill();
    cluster.servers[1].files = copy;
    cluster.start_again(2).await;
    assert_eq!(&cluster.read(2, 1).await[..], b"kept");
}
