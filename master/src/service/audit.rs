//! What the audit log says about the calls of each service. Handlers add notes to their call, and one line is
//! written when the call ends. An unsecured cluster has no audit log, so no notes are formatted for its calls.

use std::fmt::Display;
use std::sync::atomic::Ordering;

use gfs_proto::Error;
use gfs_proto::access::table::Method;
use gfs_proto::access::{Call, CallNotes, Lookup, Subject, current_call, with_call_notes};
use gfs_proto::id::{EntryId, LogIndex};
use gfs_proto::trace::{self, TraceId};
use gfs_proto::volume::Group;
use gfs_state::lookup::path_walk;
use gfs_state::lookup::volumes::own_volume;
use gfs_state::schema::share_links::ShareLink;
use gfs_state::{Address, AttributeChange, Command, Condition, SmallFile};

use super::context::Context;

/// The entries that a command names.
#[derive(Default)]
struct NamedEntries {
    path: Option<Address>,
    target: Option<Address>,
}

/// The address of a name: a symbolic link at its end is not followed.
fn address_of_name(at: &Address) -> Address {
    Address { follow: false, ..at.clone() }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other commands name no entry")]
fn named_entries(command: &Command) -> NamedEntries {
    let one = |path| NamedEntries { path: Some(path), target: None };
    let two = |path, target| NamedEntries { path: Some(path), target: Some(target) };
    match command {
        Command::Mkdir { path, .. } | Command::Create { path, .. } | Command::Delete { path, .. } => {
            one(path.into())
        }
        Command::Undelete { entry, target } | Command::PutBack { entry, target, .. } => {
            two(Address::of_id(*entry), target.into())
        }
        Command::Rename { source, target, .. } => two(source.into(), target.into()),
        Command::Snapshot { source, target } => two(Address::from(source).following_links(), target.into()),
        Command::Make { at, .. }
        | Command::Remove { at, .. }
        | Command::MarkDeleted { at }
        | Command::RemoveVersion { at, .. }
        | Command::RestoreVersion { at, .. }
        | Command::Retain { at, .. }
        | Command::Publish { at, .. }
        | Command::Add { at, .. } => one(address_of_name(at)),
        Command::Change { at, .. } | Command::SetExtended { at, .. } | Command::SetVersions { at, .. } => {
            one(at.clone())
        }
        Command::CopyFile { file, target } => two(Address::of_id(*file), address_of_name(target)),
        Command::Link { at, target } => two(at.clone(), address_of_name(target)),
        Command::Move { source, target, .. } | Command::MoveIf { source, target, .. } => {
            two(address_of_name(source), address_of_name(target))
        }
        Command::AddShareLink { link, .. } => one((&link.path).into()),
        Command::Expedite { entry }
        | Command::AddChunk { file: entry, .. }
        | Command::PublishInto { file: entry, .. }
        | Command::Hold { file: entry, .. }
        | Command::Claim { directory: entry, .. } => one(Address::of_id(*entry)),
        _ => NamedEntries::default(),
    }
}

/// Notes, for the audit log and the trace, the index of the log entry that decided the call.
pub(super) fn note_index(index: LogIndex) {
    trace::with_timing(|timing| timing.set_index(index));
    with_call_notes(|notes| notes.index.store(index.raw(), Ordering::Relaxed));
}

/// Notes what the call does. Only the first note is kept: later ones describe steps of the same operation.
fn note_subject(subject: impl FnOnce() -> Subject) {
    with_call_notes(|notes| {
        notes.subject.get_or_init(subject);
    });
}

/// Notes, for the audit log, that the call makes a change that concerns no particular file or directory.
pub(super) fn note_change(what: impl Display) {
    note_subject(|| Subject { is_change: true, what: what.to_string(), path: None, target: None });
}

/// Notes what the call does with a share link.
pub(super) fn note_link(verb: &str, link: &ShareLink, is_change: bool) {
    let path = Some(link.path.to_string());
    note_subject(|| Subject { is_change, what: format!("{verb} the {link}"), path, target: None });
}

impl Context {
    pub(super) fn record_in_audit_log(
        &self,
        call: &Call,
        method: Method,
        notes: Option<&CallNotes>,
        error: Option<&Error>,
    ) {
        let Some(log) = self.access.audit.get() else { return };
        // The caller repeats such a call at another group, or with the list of volumes. It gets its line then.
        if matches!(error, Some(Error::Elsewhere { .. } | Error::HasVolumes {} | Error::IsVolume { .. })) {
            return;
        }
        if !log.knows_volume() && !self.group().is_ok_and(Group::is_root) {
            log.set_volume(own_volume(&self.view()).ok().flatten().map(|own| own.path));
        }
        if let Some(notes) = notes
            && let Some(lookup) = notes.lookup.get()
            && (log.has_reads() || matches!(error, Some(Error::Denied { .. })))
        {
            notes.subject.get_or_init(|| self.describe_lookup(lookup));
        }
        log.record(call, method, method.classes().audited, notes, error);
    }

    /// Writes a line for a file of `PublishAll`, as if it had been sent alone. `result` has the index of the log entry.
    pub(super) fn record_publication(
        &self,
        file: &SmallFile,
        trail: Option<TraceId>,
        result: Result<u64, &Error>,
    ) {
        with_call_notes(|_| {
            let SmallFile { at, length, handle, members, changes, .. } = file.clone();
            let path = self.real_path(&address_of_name(&at));
            let condition = Condition::default();
            let alone = Command::Publish { at, replace: false, condition, length, handle, members, changes };
            self.record_part(Method::DraftsPublish, &alone, path, trail, result);
        });
    }

    /// Writes a line for a part of `ChangeAll`, as if it had been sent alone. `result` has the index of the log entry.
    pub(super) fn record_attribute_change(
        &self,
        part: &AttributeChange,
        trail: Option<TraceId>,
        result: Result<u64, &Error>,
    ) {
        with_call_notes(|_| {
            let AttributeChange { at, changes } = part.clone();
            let path = self.real_path(&at);
            let alone = Command::Change { at, condition: Condition::default(), changes };
            self.record_part(Method::FilesChange, &alone, path, trail, result);
        });
    }

    fn record_part(
        &self,
        method: Method,
        alone: &Command,
        path: Option<String>,
        trail: Option<TraceId>,
        result: Result<u64, &Error>,
    ) {
        let subject = Subject { is_change: true, what: alone.to_string(), path, target: None }.into();
        let notes =
            CallNotes { subject, index: result.unwrap_or_default().into(), trail, ..CallNotes::default() };
        self.record_in_audit_log(&current_call(), method, Some(&notes), result.err());
    }

    /// Notes a command that is about to be proposed. It counts as a change only on the leader: other masters just
    /// redirect the caller.
    pub(super) fn note_command(&self, command: &Command) {
        note_subject(|| {
            let NamedEntries { path, target } = named_entries(command);
            Subject {
                is_change: self.require_leadership().is_ok(),
                what: command.to_string(),
                path: path.and_then(|at| self.real_path(&at)),
                target: target.and_then(|at| self.real_path(&at)),
            }
        });
    }

    /// Notes, for the audit log, that the call is about to change a file's content.
    pub(super) fn note_write(&self, file: EntryId, what: impl Display) {
        note_subject(|| {
            let path = self.real_path(&Address::of_id(file));
            Subject { is_change: true, what: what.to_string(), path, target: None }
        });
    }

    fn describe_lookup(&self, lookup: &Lookup) -> Subject {
        let at = Address { base: lookup.base, path: lookup.path.clone(), follow: lookup.follow };
        let what = format!("{} {at}", lookup.verb);
        Subject { is_change: false, what, path: self.real_path(&at), target: None }
    }

    fn real_path(&self, at: &Address) -> Option<String> {
        path_walk::real_path(&self.view(), at)
    }
}

/// Notes what a lookup asks for. The audit log needs that if it records lookups, or if the call is refused.
pub(super) fn note_lookup(verb: &'static str, at: impl FnOnce() -> Address) {
    with_call_notes(|notes| {
        notes.lookup.get_or_init(|| {
            let Address { base, path, follow } = at();
            Lookup { verb, base, path, follow }
        });
    });
}

pub(super) fn note_lookup_by_id(verb: &'static str, entry: EntryId) {
    note_lookup(verb, || Address::of_id(entry));
}
