//! The quotas that refuse changes. The state has no list of the directories with a quota, so the leader remembers those
//! that have refused something.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::path::FilePath;
use gfs_proto::time::Moment;
use gfs_state::lookup::read;
use gfs_state::metadata::quota;
use gfs_state::{Rejected, View};

/// How long a refusal is remembered.
const REMEMBERED: Duration = Duration::from_secs(3600);
/// Maximum number of directories that are remembered. Each is looked up for every overview.
const DIRECTORIES_MAX: usize = 100;

/// The paths of directories, and when their quotas last refused a change.
#[derive(Debug, Default)]
pub(crate) struct RefusingQuotas(BTreeMap<String, Moment>);

impl RefusingQuotas {
    pub(crate) fn note_refusal(&mut self, directory: &str, now: Moment) {
        if self.0.len() < DIRECTORIES_MAX || self.0.contains_key(directory) {
            self.0.insert(directory.to_owned(), now);
        }
    }

    /// The directories that are still nearly full; forgets the others. `view` must have no caller.
    pub(crate) fn list(&mut self, view: &dyn View, now: Moment) -> Vec<String> {
        self.0.retain(|path, at| now.since(*at) < REMEMBERED && is_nearly_full(view, path).unwrap_or(false));
        self.0.keys().cloned().collect()
    }
}

/// Whether nine tenths of a limit are used. A file that is too large for an empty quota is its owner's business.
fn is_nearly_full(view: &dyn View, path: &str) -> Result<bool, Rejected> {
    let Ok(path) = FilePath::parse(path) else { return Ok(false) };
    let directory = read::stat(view, &path)?;
    let used = read::directory_sums(view, directory.id)?.plus(quota::trash_sums(view, directory.id)?);
    let is_near = |used: u64, limit: u64| limit > 0 && used >= limit - limit / 10;
    Ok(is_near(used.all_bytes(), directory.more.bytes_max)
        || is_near(used.entries(), directory.more.entries_max))
}
