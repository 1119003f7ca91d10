//! What the audit log says about the calls of each service. Handlers add notes to their call, and one line is
//! written when the call ends. An open cluster has no audit log, so no notes are formatted for its calls.

use std::fmt::Display;
use std::sync::atomic::Ordering;

use gfs_proto::Error;
use gfs_proto::access::table::Method;
use gfs_proto::access::{Call, CallNotes, Subject, current_call, with_call_notes};
use gfs_proto::id::{EntryId, LogIndex};

use super::Service;
use crate::audit::{AuditLog, Audited};
use crate::state::{Address, Command, Condition, SmallFile, read};

#[expect(clippy::too_many_lines, reason = "a line for each call")]
fn audited(method: Method) -> Audited {
    use Method::*;
    match method {
        MasterOpenSession
        | MasterMkdir
        | MasterCreate
        | MasterDelete
        | MasterRename
        | MasterSnapshot
        | MasterUndelete
        | MasterExpedite
        | MasterAddChunk
        | MasterAcceptReplica
        | MasterReleaseOrphans
        | MasterSetMinReplicas
        | MasterForgetServer
        | MasterHoldVersion
        | FilesMake
        | FilesLink
        | FilesRemove
        | FilesMove
        | FilesMoveIf
        | FilesChange
        | FilesTruncate
        | FilesSetExtended
        | DraftsPublish
        | DraftsPublishInto
        | MastersPromote
        | MastersRemove
        | MastersTransferLeader
        | MastersBackup
        | ServersDrain
        | ServersMaintain
        | ServersSetLostAfter
        | ServersSetRepairRate
        | AccessPrepare
        | AccessChange
        | AccessPutUser
        | AccessRemoveUser
        | AccessInvite
        | AccessRevoke
        | AccessEnroll
        | AccessRenew
        | AccessCertifyHttps
        | PeerJoin
        | RegistryRegister
        | RegistryLeave => Audited::Always,
        MasterStat
        | MasterList
        | MasterListTrash
        | MasterLocate
        | MasterFindLease
        | MasterCheckChunks
        | MasterInspectChunk
        | MasterListOrphans
        | MasterMisplacedChunks
        | MasterClusterStatus
        | MasterClusterDetails
        | MasterDiskFree
        | FilesLook
        | FilesBrowse
        | FilesFind
        | FilesListExtended
        | FilesUsage
        | ServersList
        | ServersCheckStop
        | ServersSurvey
        | AccessStatus
        | AccessListUsers
        | PeerStateHash => Audited::AsLookup,
        MasterLeader
        | MastersNextLeader
        | MasterRenewSession
        | MasterCloseSession
        | FilesSettle
        | FilesHold
        | FilesRelease
        | DraftsBegin
        // The parts of these two calls have lines of their own.
        | DraftsPublishAll
        | FilesLookAll
        | ClaimsClaim
        | ClaimsUnclaim
        | ClaimsWatch
        | AccessIdentify
        | AccessReport
        | AccessFindProof
        | RaftAppend
        | RaftVote
        | RaftPreVote
        | RaftTransferLeader
        | RaftIsLeaderGone
        | RaftInstallSnapshot
        | PeerReadIndex
        | PeerIntroduce
        | RegistryReport
        | RegistryHeartbeat
        | RegistryExpiredClients
        | ChunkserverStoreVersion
        | ChunkserverReconcile
        | ChunkserverActivate
        | ChunkserverExclude
        | ChunkserverDeleteReplica
        | ChunkserverCopyReplica
        | ChunkserverInspectReplica
        | ChunkserverProbe
        | ChunkserverCollect
        | ChunkserverAdopt => Audited::Never,
    }
}

/// The entries that a command names.
#[derive(Default)]
struct NamedEntries {
    path: Option<Address>,
    target: Option<Address>,
}

fn address_of_id(id: EntryId) -> Address {
    Address { base: id, ..Address::from(&gfs_proto::path::FilePath::root()) }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other commands name no entry")]
fn named_entries(command: &Command) -> NamedEntries {
    let one = |path| NamedEntries { path: Some(path), target: None };
    match command {
        Command::Mkdir { path, .. }
        | Command::Create { path, .. }
        | Command::Delete { path, .. }
        | Command::Undelete { target: path, .. } => one(path.into()),
        Command::Rename { source, target, .. } | Command::Snapshot { source, target } => {
            NamedEntries { path: Some(source.into()), target: Some(target.into()) }
        }
        Command::Make { at, .. }
        | Command::Remove { at, .. }
        | Command::Change { at, .. }
        | Command::SetExtended { at, .. }
        | Command::Publish { at, .. }
        | Command::Add { at, .. } => one(at.clone()),
        Command::Link { at: source, target }
        | Command::Move { source, target, .. }
        | Command::MoveIf { source, target, .. } => {
            NamedEntries { path: Some(source.clone()), target: Some(target.clone()) }
        }
        Command::AddChunk { file, .. } | Command::PublishInto { file, .. } => one(address_of_id(*file)),
        _ => NamedEntries::default(),
    }
}

/// Notes, for the audit log, the index of the log entry that decided the call.
pub(super) fn note_index(index: LogIndex) {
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

impl Service {
    pub(super) fn record_in_audit_log(
        &self,
        call: &Call,
        method: Method,
        notes: Option<&CallNotes>,
        error: Option<&Error>,
    ) {
        if let Some(log) = self.access.audit.get() {
            log.record(call, method, audited(method), notes, error);
        }
    }

    /// Writes a line for a file of `PublishAll`, as if it had been sent alone. `result` has the index of the log entry.
    pub(super) fn record_publication(&self, file: &SmallFile, result: Result<u64, &Error>) {
        with_call_notes(|_| {
            let SmallFile { at, length, handle, members, changes, .. } = file.clone();
            let path = self.full_path(&at);
            let condition = Condition::default();
            let alone = Command::Publish { at, replace: false, condition, length, handle, members, changes };
            let subject = Subject { is_change: true, what: alone.to_string(), path, target: None };
            let notes = CallNotes { subject: subject.into(), index: result.unwrap_or_default().into() };
            self.record_in_audit_log(&current_call(), Method::DraftsPublish, Some(&notes), result.err());
        });
    }

    /// Notes a command that is about to be proposed. It counts as a change only on the leader: other masters just
    /// redirect the caller.
    pub(super) fn note_command(&self, command: &Command) {
        note_subject(|| {
            let NamedEntries { path, target } = named_entries(command);
            Subject {
                is_change: self.leader.require_leadership().is_ok(),
                what: command.to_string(),
                path: path.and_then(|at| self.full_path(&at)),
                target: target.and_then(|at| self.full_path(&at)),
            }
        });
    }

    /// Notes, for the audit log, that the call is about to change a file's content.
    pub(super) fn note_write(&self, file: EntryId, what: impl Display) {
        note_subject(|| {
            let path = self.full_path(&address_of_id(file));
            Subject { is_change: true, what: what.to_string(), path, target: None }
        });
    }

    /// Notes what a lookup asks for, if the audit log records lookups.
    pub(super) fn note_lookup(&self, verb: &str, at: impl FnOnce() -> Address) {
        if self.access.audit.get().is_some_and(AuditLog::has_reads) {
            note_subject(|| {
                let at = at();
                Subject {
                    is_change: false,
                    what: format!("{verb} {at}"),
                    path: self.full_path(&at),
                    target: None,
                }
            });
        }
    }
    pub(super) fn note_lookup_by_id(&self, verb: &str, entry: EntryId) {
        self.note_lookup(verb, || address_of_id(entry));
    }

    /// Converts an `Address` (start directory and relative path) to a path from the root. Links are not resolved.
    fn full_path(&self, at: &Address) -> Option<String> {
        if at.start_directory() == EntryId::ROOT {
            return Some(at.path.to_string());
        }
        let base = read::path_of(&self.node.view(), at.base).ok()??;
        Some(if at.path.is_root() { base } else { format!("{base}{}", at.path) })
    }
}
