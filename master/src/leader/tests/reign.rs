//! Tests of the start and end of reigns.

use gfs_proto::Environment;
use gfs_proto::id::Term;
use gfs_proto::size::ChunkBytes;
use gfs_raft::{BootstrapConfig, Leadership, Node, NodeConfig, StartMode};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;
use crate::leader::Leader;

#[tokio::test(flavor = "multi_thread")]
async fn each_term_has_its_own_reign() {
    // Guard no_term_start: a fence counts from the start of the reign, because another leader may have
    // answered heartbeats until then.
    let dir = tempfile::tempdir().unwrap();
    let bootstrap = BootstrapConfig {
        chunk_bytes: ChunkBytes::DEFAULT,
        replication: 3,
        trash: Duration::from_secs(1),
        session: crate::SESSION_DEFAULT,
    };
    let (config, environment) = (NodeConfig::new(dir.path(), "127.0.0.1:1"), Environment::real());
    let node = Node::start(config, &StartMode::Bootstrap(bootstrap), &environment).await.unwrap();
    let leader = Leader::new(node.clone(), &environment);
    let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
    let mut ended = CancellationToken::new();
    for term in [7, 8] {
        // Term 8 follows term 7 at once, as if this master had not noticed that it was deposed in between.
        let begun = environment.clock.moment();
        let leads = Leadership { leader: None, term: Term::from_raw(term), leading: true };
        leader.change_reign(&leads, &stop, &tasks);
        let reign = leader.require_leadership().unwrap();
        assert!(reign.started >= begun, "term {term}: {:?} is before {begun:?}", reign.started);
        assert_eq!(reign.term.raw(), term);
        assert!(term == 7 || ended.is_cancelled(), "the work of the first reign continues");
        // A second message about the same term changes nothing.
        leader.change_reign(&leads, &stop, &tasks);
        assert_eq!(leader.require_leadership().unwrap().started, reign.started);
        ended = reign.over;
    }
    leader.change_reign(&Leadership::default(), &stop, &tasks);
    assert!(leader.require_leadership().is_err() && ended.is_cancelled());
    stop.cancel();
    tasks.close();
    tasks.wait().await;
    node.shutdown().await;
}
