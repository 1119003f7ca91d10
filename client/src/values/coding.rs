//! The erasure coding setting of a directory.

use std::time::Duration;

use gfs_types::coding::Code;
use gfs_types::pb;
use gfs_types::time::to_millis;

/// How the cold chunks of the files below a directory are stored. The masters convert them in the background.
///
/// ```
/// # use std::time::Duration;
/// use gfs_client::fs::{Changes, Code, Coding};
///
/// let coding = Coding::new(Code::new(4, 2)?).after(Duration::from_secs(30 * 86_400));
/// let changes = Changes::new().coding(coding);
/// # Ok::<(), gfs_client::fs::Cause>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[must_use]
pub struct Coding {
    /// The erasure code; `None` for replicas.
    pub code: Option<Code>,
    /// A chunk is cold if it has not been written for this long.
    pub after: Duration,
    /// How many lost racks the shards must survive. `None` means as many as the replicas do.
    pub racks: Option<u32>,
}

impl Coding {
    /// Codes the chunks that have not been written for a day.
    pub fn new(code: Code) -> Self {
        Self { code: Some(code), after: Duration::from_secs(86_400), racks: None }
    }
    /// Codes nothing, and turns coded chunks back into replicas unless other files share them.
    pub fn none() -> Self {
        Self { code: None, after: Duration::ZERO, racks: None }
    }
    /// Sets how long a chunk must not have been written before it is coded.
    pub fn after(self, after: Duration) -> Self {
        Self { after, ..self }
    }
    /// Accepts shards that survive only this many lost racks, even if the replicas survive more.
    pub fn racks(self, racks: impl Into<Option<u32>>) -> Self {
        Self { racks: racks.into(), ..self }
    }

    pub(crate) fn parse(rule: pb::CodingRule) -> Self {
        Self {
            code: Code::from_raw(rule.code),
            after: Duration::from_millis(rule.after_ms),
            racks: rule.racks,
        }
    }
    pub(crate) fn to_message(self) -> pb::CodingRule {
        let after_ms = to_millis(self.after);
        pb::CodingRule { code: self.code.map_or(0, Code::raw), after_ms, racks: self.racks }
    }
}
