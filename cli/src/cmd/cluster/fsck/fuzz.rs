//! The part of `gfs fsck` that is fuzzed.

use gfs_client::CheckChunksReply;

use super::chunk_report::{self, ChunkPosition};
use super::repair_capacity::ServersByRoom;
use super::{ProblemCounts, next_page_start};

/// Checks that any page from a master can be shown.
pub(crate) fn fuzz_page(from: u32, page: &CheckChunksReply) {
    assert!(next_page_start(from, page).is_none_or(|next| next > from), "the next page must start later");
    let mut tally = ProblemCounts::default();
    for chunk in &page.unhealthy {
        let shortage = chunk_report::repair_shortage(chunk, &ServersByRoom::default());
        tally.count_chunk(chunk, shortage);
        let position = ChunkPosition { path: "/f", index: chunk.index };
        let text = chunk_report::as_text(&position, chunk, shortage);
        let json = chunk_report::ChunkJson::new(&position, chunk, shortage);
        assert!(text.starts_with("/f #") && json.handle == chunk.handle);
        // The best replica must be on a member that has answered.
        let best = chunk_report::server_with_best_replica(chunk);
        let is_best = |replica: &gfs_client::CheckedReplica| {
            replica.member
                && replica.inspected.is_some()
                && replica.replica.as_ref().map(|at| at.server) == best
        };
        assert!(best.is_none() || chunk.replicas.iter().any(is_best));
        assert_eq!(chunk_report::accept_command(chunk).is_some(), best.is_some());
    }
    assert!(!tally.describe().is_empty());
}
