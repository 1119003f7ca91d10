//! Writes that carry the mark of a holder of locks.

use bytes::Bytes;
use gfs_proto::link::Mutation;
use gfs_proto::{Error, pb};

use super::{Cluster, DEADLINE};

impl Cluster {
    /// One server with an empty chunk. The master lists these marks, which changed last at time 9.
    async fn with_marks(marks: &[u64]) -> Self {
        let cluster = Self::start(1).await;
        cluster.master.0.lock().lock_marks =
            Some(pb::LockMarks { changed: 9, marks: marks.to_vec(), ..Default::default() });
        cluster.grant(1, &[1], &[]).await.unwrap();
        cluster
    }

    async fn takes(&self, mutation: &Mutation) -> bool {
        match self.write(1, mutation, 0, Bytes::from(mutation.lock_mark.to_string())).await {
            Ok(_) => true,
            Err(Error::Busy { what }) if what.contains("locks") => false,
            Err(error) => panic!("{error}"),
        }
    }

    /// Sends new writes with a mark until one is taken, or until one is refused. Returns that one.
    async fn write_until(&mut self, lock_mark: u64, is_taken: bool) -> Mutation {
        let deadline = tokio::time::Instant::now() + DEADLINE;
        loop {
            let mutation = Mutation { lock_mark, ..self.mutation(1) };
            if self.takes(&mutation).await == is_taken {
                return mutation;
            }
            assert!(tokio::time::Instant::now() < deadline, "mark {lock_mark} never gave {is_taken}");
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test]
async fn write_with_an_ended_mark_is_refused_unless_it_is_repeated() {
    let mut cluster = Cluster::with_marks(&[3, 7]).await;
    let landed = cluster.write_until(3, true).await;
    cluster.master.0.lock().lock_marks =
        Some(pb::LockMarks { changed: 12, marks: vec![7], ..Default::default() });
    let late = cluster.write_until(3, false).await;
    // The mark 13 was given out after the last answer.
    cluster.write_until(13, true).await;
    cluster.write_until(7, true).await;
    assert!(!cluster.takes(&late).await);
    assert!(cluster.takes(&landed).await, "the client learns that its write has landed");
    assert_eq!(cluster.read(1, 1).await, "73");
}

#[tokio::test(start_paused = true)]
async fn server_without_a_leader_takes_only_writes_without_a_mark() {
    let mut cluster = Cluster::with_marks(&[3]).await;
    cluster.write_until(3, true).await;
    cluster.master.0.lock().silent = true;
    let refused = cluster.write_until(3, false).await;
    let plain = cluster.mutation(1);
    assert!(!cluster.takes(&Mutation { lock_mark: 13, ..refused }).await, "primary_cut_off");
    assert!(cluster.takes(&plain).await);
    cluster.master.0.lock().silent = false;
    cluster.write_until(3, true).await;
}
