//! Runs openraft's own test suite on our stores.

use std::sync::Arc;

use gfs_proto::work::Workers;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use crate::storage::log::LogStore;
use crate::storage::state_machine::{Notifiers, StateMachine};
use crate::storage::store::StateStore;
use crate::storage::types::TypeConfig;

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir_in(gfs_prerequisites::tmpfs_or_temp_dir()).unwrap();
        let log = LogStore::open(&dir.path().join("log"), "suite", &Workers::Threads).unwrap();
        let state = StateStore::open(&dir.path().join("state"), 1 << 20, &Workers::Threads).unwrap();
        Ok((dir, log, StateMachine::new(Arc::new(state), Notifiers::new(None), Workers::Threads)))
    }
}

// The clock is paused, so that the suite's sleeps take no time.
#[tokio::test(start_paused = true)]
async fn stores_pass_openraft_test_suite() {
    Suite::test_all(Builder).await.unwrap();
}
