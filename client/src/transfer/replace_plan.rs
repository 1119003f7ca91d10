//! Decides which existing file an upload replaces, and which of its attributes the new file inherits.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use gfs_types::{Error, Result};

use crate::state::core::Core;
use crate::values::address::At;
use crate::values::attributes::{Attributes, Kind};
use crate::values::changes::{Changes, Condition, MoveOptions, New};

/// How many times a file is stored again because other clients replace or remove the old one meanwhile.
const ROUNDS_MAX: u32 = 16;
/// After this many lost races, a file replaces whichever one is there: a quicker client could win them all.
const ROUNDS_WITH_CONDITION: u32 = 4;
/// The attributes in which S3 gateways describe the content of a file. New content does not inherit them.
const S3_CONTENT_ATTRIBUTES: [&str; 3] = ["trusted.gfs.s3", "trusted.gfs.s3.headers", "trusted.gfs.s3.parts"];

/// How [`Client::put`](crate::Client::put) stores a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PutOptions {
    /// Replication goal; 0 = the cluster's default.
    pub replication: u32,
    /// Whether an existing file at the target may be replaced.
    pub replace: bool,
}

/// How [`Client::upload`](crate::Client::upload) stores a file. By default the target must not exist.
#[derive(Clone, PartialEq, Debug, Default)]
#[must_use]
pub struct UploadOptions {
    pub(crate) moves: MoveOptions,
    pub(crate) holes: Vec<Range<u64>>,
    /// Whether the new file keeps the attributes of the one that it replaces.
    pub(crate) keeps_attributes: bool,
    /// Whether to make the missing directories of the path.
    pub(crate) parents: bool,
}

impl UploadOptions {
    /// The default options: the target must not exist.
    pub fn new() -> Self {
        Self::default()
    }
    /// Whether an existing file at the target may be replaced.
    pub fn replace(self, replace: bool) -> Self {
        Self { moves: self.moves.replace(replace), ..self }
    }
    /// The target must exist, and is replaced only if it meets this condition.
    pub fn replace_only(self, condition: Condition) -> Self {
        Self { moves: self.moves.replace_only(condition), ..self }
    }
    /// Attributes of the new file. They are set before the file appears under its name.
    pub fn changes(self, changes: Changes) -> Self {
        Self { moves: self.moves.changes(changes), ..self }
    }
    /// Holes: ranges of zeros in the file, in order. They are not sent, and the source must leave them out.
    /// Don't list holes of less than 1 MiB: they save little.
    pub fn holes(self, holes: Vec<Range<u64>>) -> Self {
        Self { holes, ..self }
    }
}

impl From<PutOptions> for UploadOptions {
    fn from(PutOptions { replication, replace }: PutOptions) -> Self {
        let changes = Changes::new();
        let changes = if replication == 0 { changes } else { changes.replication(replication) };
        Self::new().replace(replace).changes(changes)
    }
}

/// The name and the attributes that a new file will get.
#[derive(Debug)]
pub(crate) struct StorePlan<'a> {
    core: &'a Core,
    at: &'a At,
    options: &'a UploadOptions,
    pub(crate) target: At,
    pub(crate) moves: MoveOptions,
    rounds: u32,
    has_made_parents: bool,
    /// Whether the file at the target must still be looked up, to inherit its attributes. Until then, the options
    /// in `moves` forbid replacing it.
    needs_lookup: bool,
}

impl<'a> StorePlan<'a> {
    pub(crate) fn new(core: &'a Core, at: &'a At, options: &'a UploadOptions) -> Self {
        let needs_lookup = options.keeps_attributes;
        let target = at.clone().itself();
        let moves = MoveOptions { replace: options.moves.replace && !needs_lookup, ..options.moves.clone() };
        Self { core, at, options, target, moves, rounds: 0, has_made_parents: false, needs_lookup }
    }

    /// Like [`StorePlan::look_up_replaced_file`], for a file that is stored in one step. Asks nobody if the leader can keep
    /// the attributes, or if the name is probably free.
    pub(crate) async fn prepare_small_file(&mut self) -> Result<()> {
        if self.needs_lookup && self.moves.condition.is_none() {
            self.moves.inherits = self.core.small_files.can_leader_inherit();
            if self.moves.inherits || self.core.small_files.is_next_name_probably_free() {
                return Ok(());
            }
        }
        self.look_up_replaced_file().await
    }
    /// Looks up the file that is there now, if the new one will keep its attributes.
    pub(crate) async fn look_up_replaced_file(&mut self) -> Result<()> {
        if self.needs_lookup { self.look_up_existing().await } else { Ok(()) }
    }

    /// Prepares another attempt after `error`: creates missing parents, or looks up the target again. Returns the error
    /// if a retry would not help.
    #[gfs_transport::boxed]
    pub(crate) async fn prepare_retry_or_fail(&mut self, error: Error) -> Result<()> {
        let missing = matches!(error, Error::NotFound { .. });
        if missing && self.options.parents && !self.has_made_parents {
            self.has_made_parents = true;
            if let Some(directory) = self.at.directory()? {
                self.core.masters.make_entry(directory, New::directory().parents()).await?;
            }
            return Ok(());
        }
        // Another client has replaced, removed or made the file since the lookup. Try again, unless the caller has set a
        // condition.
        let is_race = missing || matches!(error, Error::Changed { .. } | Error::AlreadyExists { .. });
        // If the target was not looked up, the file counted as an additional one. As a replacement it may fit the
        // quota.
        let is_race = is_race || (self.needs_lookup && matches!(error, Error::OverQuota { .. }));
        let has_condition = self.options.moves.condition.is_some();
        if !self.options.keeps_attributes || has_condition || !is_race || self.rounds == ROUNDS_MAX {
            return Err(error);
        }
        if self.moves.inherits && matches!(error, Error::AlreadyExists { .. }) {
            // The next targets are probably of the same kind, and each refusal wastes a draft.
            self.core.small_files.set_leader_can_inherit(false);
        }
        self.rounds += 1;
        let before = (self.target.clone(), self.moves.clone());
        self.look_up_existing().await?;
        // The lookup found the same target, so the error has another cause, such as a missing directory.
        if missing && before == (self.target.clone(), self.moves.clone()) { Err(error) } else { Ok(()) }
    }

    async fn look_up_existing(&mut self) -> Result<()> {
        let asked = &self.options.moves;
        self.needs_lookup = false;
        self.target = self.at.clone().itself();
        let mut found = self.core.masters.look_up(&self.target, 0, Duration::ZERO).await;
        if let Ok(link) = &found
            && link.attributes.is_symlink()
        {
            found = self.core.masters.look_up(&self.at.clone().followed(), 0, Duration::ZERO).await;
            let old = found.as_ref().map_err(Clone::clone)?;
            let place = old.attributes.parent.map(|parent| At::from((parent, &*old.attributes.name)));
            self.target = place.unwrap_or_else(|| self.target.clone());
        }
        let old = match found {
            Ok(looked) => looked.attributes,
            Err(Error::NotFound { .. }) if asked.condition.is_none() => {
                self.core.small_files.note_free_name();
                self.moves = MoveOptions { replace: false, ..asked.clone() };
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        self.core.small_files.note_taken_name();
        self.check_replaceable(&old)?;
        // Older masters store no attributes, and take no condition.
        let has_attributes = old.change != 0;
        let insists = asked.condition.is_none() && self.rounds >= ROUNDS_WITH_CONDITION;
        let source = if insists { self.target.clone() } else { At::from(&old) };
        let extended = if has_attributes {
            self.core.masters.extended_attributes(source).await
        } else {
            Ok(BTreeMap::new())
        };
        let extended = match extended {
            // A user may replace a file without being allowed to read it: inherit no extended attributes then.
            Err(Error::Denied { .. }) => BTreeMap::new(),
            // Another client has just replaced the file. The condition below fails, and the next round finds the new one.
            Err(Error::NotFound { .. }) => BTreeMap::new(),
            extended => extended?,
        };
        let condition =
            asked.condition.or_else(|| (has_attributes && !insists).then(|| Condition::is(old.id)));
        let changes = attributes_to_keep(&old, extended).and(asked.changes.clone());
        self.moves = MoveOptions { replace: true, condition, changes, ..asked.clone() };
        Ok(())
    }

    fn check_replaceable(&self, old: &Attributes) -> Result<()> {
        let path = self.at.to_string();
        match old.kind {
            Kind::File if self.at.id().is_none() => Ok(()),
            Kind::File => Err(Error::bad_argument(format!(
                "{path} names a file by its id: to replace a file, give its path"
            ))),
            Kind::Directory => Err(Error::IsADirectory { path }),
            Kind::Symlink | Kind::Fifo | Kind::Socket | Kind::CharacterDevice | Kind::BlockDevice => {
                Err(Error::bad_argument(format!("{path} is not a regular file")))
            }
        }
    }
}

fn attributes_to_keep(old: &Attributes, extended: BTreeMap<String, Bytes>) -> Changes {
    let mut kept = Changes::new();
    kept.0.replication = old.replication;
    if old.change != 0 {
        kept = kept.mode(old.mode);
        (kept.0.owner, kept.0.group) = (old.owner, old.group);
        (kept.0.inherits_mode, kept.0.inherits_owner, kept.0.inherits_group) = (true, true, true);
        if let Some(trash) = old.trash {
            kept = kept.trash(trash);
        }
    }
    let extended = extended.into_iter().filter(|(name, _)| !S3_CONTENT_ATTRIBUTES.contains(&name.as_str()));
    extended.fold(kept, |kept, (name, value)| kept.extended(name, value))
}
