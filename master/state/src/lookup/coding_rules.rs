//! Finds the erasure coding rule that applies to a file: that of the nearest directory above it that has one.

use std::collections::BTreeMap;

use gfs_proto::id::EntryId;

use super::read;
use crate::schema::coding_rule::CodingRule;
use crate::schema::file_versions::EditionKey;
use crate::schema::format::{Entry, system};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

/// Whether a directory has ever had a code.
pub fn is_coding_used(view: &dyn View) -> bool {
    view.get(Table::System, &system::USES_CODING).is_some()
}

/// The rule for the last of these entries, each of which is inside the one before it.
pub fn nearest_rule(entries: &[Entry]) -> Option<CodingRule> {
    entries.iter().rev().find_map(|entry| entry.more.coding)
}

/// Remembers the directories that it has read, so use it with one view only.
#[derive(Default)]
pub struct CodingRules(BTreeMap<EntryId, Inherited>);

#[derive(Clone, Copy)]
struct Inherited {
    rule: Option<CodingRule>,
    is_deleted: bool,
}

impl CodingRules {
    /// A file in the trash has no rule. Of a file with hard links, the first name that has a rule decides.
    pub fn of_file(&mut self, view: &dyn View, file: &Entry) -> Result<Option<CodingRule>, Rejected> {
        if let Some(at) = file.file_version_key() {
            return self.of_directory(view, directory_of_version(view, at)?);
        }
        for (directory, _) in read::names_of(view, file)? {
            if let Some(rule) = self.of_directory(view, directory)? {
                return Ok(Some(rule));
            }
        }
        Ok(None)
    }

    fn of_directory(&mut self, view: &dyn View, mut at: EntryId) -> Result<Option<CodingRule>, Rejected> {
        let mut climbed = Vec::new();
        let mut inherited = loop {
            if let Some(known) = self.0.get(&at) {
                break *known;
            }
            let directory = read::entry(view, at)?;
            climbed.push((at, directory.more.coding));
            match directory.parent().filter(|_| climbed.len() < read::CLIMB_MAX) {
                Some(parent) => at = parent,
                None => break Inherited { rule: None, is_deleted: at != EntryId::ROOT },
            }
        };
        for (directory, own) in climbed.into_iter().rev() {
            inherited.rule = own.or(inherited.rule);
            self.0.insert(directory, inherited);
        }
        Ok(inherited.rule.filter(|_| !inherited.is_deleted))
    }
}

/// The last entry above an old version's path that still exists.
fn directory_of_version(view: &dyn View, at: &EditionKey) -> Result<EntryId, Rejected> {
    let mut directory = at.top;
    for name in at.key.rsplit_once('/').into_iter().flat_map(|(above, _)| above.split('/')) {
        let Some(child) = read::child_id(view, directory, name)? else { break };
        directory = child;
    }
    Ok(directory)
}
