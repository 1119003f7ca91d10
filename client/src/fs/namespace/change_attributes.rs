//! Changes attributes.

use crate::fs::version::ExpectedEntry;
use crate::fs::{EntryId, Gfs, Result, Version, impl_into_future};
use crate::values::address::At;
use crate::values::attributes::Attributes;
use crate::values::changes::Changes;

/// [`Gfs::change`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Change {
    fs: Gfs,
    at: At,
    changes: Changes,
    expected: Option<ExpectedEntry>,
}

impl Change {
    setters! {
        /// Fails with [`Changed`](crate::fs::ErrorKind::Changed) if the entry is not in this version any more.
        pub fn if_unchanged(self, seen: impl Into<Version>) =>
            self.expected = Some(ExpectedEntry::Version(seen.into()));
        /// Fails with [`Changed`](crate::fs::ErrorKind::Changed) if another entry than the one with this id is there.
        pub fn if_id(self, id: EntryId) => self.expected = Some(ExpectedEntry::Id(id));
    }

    async fn run(self) -> Result<Attributes> {
        let Self { fs, at, changes, expected } = self;
        let condition = expected.map(ExpectedEntry::condition).transpose()?;
        let changes = &changes;
        fs.change_in_group(&at, |core, at| async move {
            core.masters.change_attributes(at, changes, condition).await
        })
        .await
    }
}
impl_into_future!(Change -> Attributes);

impl Gfs {
    /// Changes attributes: mode, owner, times, replication, time in the trash, quotas, extended attributes. The others
    /// stay as they are.
    ///
    /// ```no_run
    /// # use gfs_client::fs::{self, Changes, Gfs};
    /// # async fn demo(fs: Gfs) -> fs::Result<()> {
    /// let seen = fs.attributes("/report").await?;
    /// fs.change("/report", Changes::new().mode(0o600).owner(1000)).if_unchanged(&seen).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound).
    pub fn change(&self, at: impl Into<At>, changes: Changes) -> Change {
        Change { fs: self.clone(), at: at.into(), changes, expected: None }
    }
}
