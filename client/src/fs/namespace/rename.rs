//! Renames entries.

use crate::fs::{EntryId, ErrorKind, Gfs, Result, Version, impl_into_future, run_change};
use crate::tree::two_addresses::Ends;
use crate::values::address::At;
use crate::values::attributes::Attributes;
use crate::values::changes::{Changes, Condition, MoveOptions};

/// [`Gfs::rename`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Rename {
    fs: Gfs,
    from: At,
    to: At,
    parents: bool,
    options: MoveOptions,
    replaced: Option<Version>,
    unchanged: Option<Version>,
}

impl Rename {
    setters! {
        /// Fails with [`ErrorKind::Changed`] if the entry at the old name is not in this version any more, and with
        /// [`ErrorKind::Unsupported`] below cluster version 6.
        pub fn if_unchanged(self, seen: impl Into<Version>) => self.unchanged = Some(seen.into());
        /// Replaces the file that is at the new name, if there is one. It goes to the trash in the same step.
        pub fn replace(self) => self.options = self.options.replace(true);
        /// Replaces the file at the new name, but fails with [`ErrorKind::Changed`] if it is not in this version any
        /// more.
        pub fn replace_if_unchanged(self, seen: impl Into<Version>) => self.replaced = Some(seen.into());
        /// Like [`Rename::replace_if_unchanged`], but replaces the entry with this id even if it has changed.
        pub fn replace_if_id(self, id: EntryId) =>
            self.options = self.options.replace_only(Condition::is(id));
        /// Also makes the missing directories of the new path.
        pub fn parents(self) => self.parents = true;
        /// Sets attributes of the renamed entry in the same step.
        pub fn changes(self, changes: Changes) => self.options.changes = self.options.changes.and(changes);
        /// Sets the length of the renamed file in the same step. The masters don't check it: set it only if this program has
        /// just written the file, and no other program has.
        pub fn final_length(self, length: u64) => self.options = self.options.length(length);
        /// With [`Rename::final_length`]: says that no write began before the end of the file. The rename then needs no chunkserver.
        pub fn written_in_order(self) => self.options.is_written_in_order = true;
    }

    async fn run(self) -> Result<Attributes> {
        let Self { fs, from, to, parents, mut options, replaced, unchanged } = self;
        options.source_condition = unchanged.map(Version::condition).transpose()?;
        if let Some(seen) = replaced {
            options = options.replace_only(seen.condition()?);
        }
        let renamed = fs.move_entry(&from, &to, &options).await;
        match renamed.map_err(|error| error.with_refusal_of(&to.to_string())) {
            Err(missing)
                if parents && missing.kind() == ErrorKind::NotFound && fs.exists(from.clone()).await? =>
            {
                fs.create_parents_of(&to).await?;
                fs.move_entry(&from, &to, &options).await
            }
            renamed => renamed,
        }
    }
}
impl_into_future!(Rename -> Attributes);

impl Gfs {
    /// Moves an entry to another name, in one step: nobody ever sees both names or none.
    ///
    /// # Errors
    /// [`AlreadyExists`](ErrorKind::AlreadyExists) if the new name is taken, unless [`Rename::replace`] is set;
    /// [`NotFound`](ErrorKind::NotFound); [`InvalidInput`](ErrorKind::InvalidInput) for a directory that would move into
    /// itself; [`CrossesVolumes`](ErrorKind::CrossesVolumes), [`HoldsVolume`](ErrorKind::HoldsVolume).
    pub fn rename(&self, from: impl Into<At>, to: impl Into<At>) -> Rename {
        Rename {
            fs: self.clone(),
            from: from.into(),
            to: to.into(),
            parents: false,
            options: MoveOptions::new(),
            replaced: None,
            unchanged: None,
        }
    }

    async fn move_entry(&self, from: &At, to: &At, options: &MoveOptions) -> Result<Attributes> {
        let ends = Ends { source: from, target: to, replaces: options.replace };
        let moved = self.core().route_both(ends, |core, from, to| async move {
            core.masters.move_to(from, to, options.clone()).await
        });
        run_change(&from.to_string(), moved).await
    }
}
