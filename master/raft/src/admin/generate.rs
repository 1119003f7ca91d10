//! Writes generated files into the state of a stopped master, past the log. Only for benchmarks: the other masters must
//! then get a copy of this state.

use std::path::Path;

use gfs_proto::id::LogIndex;
use gfs_proto::{Environment, Error, Result};
use gfs_state::generated_files::{GeneratedFile, GeneratedIds, generate_directory};

use crate::identity::{DataDir, directory_error};
use crate::storage::store::StateStore;

const CACHE_BYTES: usize = 64 << 20;

/// Makes the directories `/files/0`, `/files/1` and so on. Blocks.
pub fn generate_files(
    dir: &Path,
    directories: impl Iterator<Item = Vec<GeneratedFile>>,
    environment: &Environment,
) -> Result<GeneratedIds> {
    let data_dir = DataDir::open(dir, &*environment.random)?;
    let failed = |error| directory_error(dir, error);
    let store = StateStore::open(&data_dir.state_dir(), CACHE_BYTES, &environment.workers).map_err(failed)?;
    let last = store
        .last_applied()
        .0
        .ok_or_else(|| directory_error(dir, "it contains no metadata yet: first run a master on it once"))?;
    let mut ids = GeneratedIds::default();
    for (number, files) in directories.enumerate() {
        let index = LogIndex::from_raw(last.index);
        let writes = generate_directory(&store.view(), index, &number.to_string(), files, &mut ids);
        store.write(&writes.map_err(Error::from)?, last, None).map_err(failed)?;
    }
    store.build_checkpoint().map_err(failed)?;
    // Otherwise each master would compact these rows at its start, which a cluster that grew slowly does not.
    store.wait_for_compactions().map_err(failed)?;
    Ok(ids)
}
