//! Formats commands as text, for logs and the output of tests.

use std::fmt;

use super::{Command, Proposal};
use crate::schema::format::{EntryKind, Point};

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.request {
            Some(request) => write!(f, "{} ({request})", self.command),
            None => self.command.fmt(f),
        }
    }
}

impl fmt::Display for Command {
    #[expect(clippy::too_many_lines, reason = "a line for each command")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bootstrap { cluster, .. } => write!(f, "bootstrap {cluster}"),
            Self::OpenSession { .. } => f.write_str("open session"),
            Self::OpenUserSession { actor, .. } => write!(f, "open session for token {}", actor.token),
            Self::RenewSession { client } => write!(f, "renew session {client}"),
            Self::CloseSession { client } => write!(f, "close session {client}"),
            Self::ExpireSessions { limit } => write!(f, "expire up to {limit} sessions"),
            Self::Mkdir { path, parents } => write!(f, "mkdir{} {path}", if *parents { " -p" } else { "" }),
            Self::Create { path, replication } => write!(f, "create {path} *{replication}"),
            Self::Delete { path, recursive } => {
                write!(f, "delete{} {path}", if *recursive { " -r" } else { "" })
            }
            Self::Rename { source, target, replace } => {
                write!(f, "rename{} {source} {target}", if *replace { " -f" } else { "" })
            }
            Self::Undelete { entry, target } => write!(f, "undelete {entry} {target}"),
            Self::PutBack { entry, target, as_old_version } => {
                write!(
                    f,
                    "undelete {entry} {target}{}",
                    if *as_old_version { " as an old version" } else { "" }
                )
            }
            Self::BeginRemoval { directory, client } => write!(f, "{client} begins to remove {directory}"),
            Self::BeginIncarnation { former } => {
                write!(f, "begin an incarnation after {} masters", former.len())
            }
            Self::EndRestore {} => f.write_str("end the restore"),
            Self::DropSavedRows { limit } => write!(f, "drop up to {limit} saved rows"),
            Self::Expedite { entry } => write!(f, "expedite {entry}"),
            Self::CollectTrash { limit } => write!(f, "collect trash in up to {limit} steps"),
            Self::AddChunk { file, expected_count, members, primary } => {
                write!(f, "add chunk {expected_count} to {file} on {members:?}, primary {primary}")
            }
            Self::PrepareGrant { handle, expected_version, members, base, primary, writer, fresh } => {
                let kind = match (fresh, writer) {
                    (true, _) => "a fresh grant",
                    (false, true) => "a grant",
                    (false, false) => "a revocation",
                };
                write!(
                    f,
                    "prepare {kind} of {handle} after {expected_version} to {members:?}, \
                     base {base:?}, primary {primary}"
                )
            }
            Self::ConfirmGrant { handle, version, .. } => {
                write!(f, "confirm the grant of {handle} {version}")
            }
            Self::ConfirmUnasked { handle, version, sources, .. }
            | Self::ConfirmRevocation { handle, version, sources, .. } => {
                write!(f, "confirm the grant of {handle} {version} with the content of")?;
                sources.iter().try_for_each(|Point { version, serial }| write!(f, " {version}/{serial}"))
            }
            Self::PrepareForm { handle, expected_version, form } => {
                write!(f, "prepare {handle} after {expected_version} as {form}")
            }
            Self::RestoreForm { handle, expected_version, form, content, accepted } => {
                let verb = if accepted.is_some() { "accept" } else { "restore" };
                write!(f, "{verb} {content} of {handle} after {expected_version} as {form}")
            }
            Self::PrepareOlder { handle, expected_version, members, base, primary } => write!(
                f,
                "prepare a revocation of {handle} after {expected_version} to {members:?}, \
                 base {base:?}, some of them older, primary {primary}"
            ),
            Self::RaiseLevel { level } => write!(f, "allow commands of cluster version {level}"),
            Self::SetMinReplicas { replicas } => write!(f, "allow writes with {replicas} replicas"),
            Self::ExtendLeases { leases, expires_at } => {
                write!(f, "extend {} leases until {expires_at}", leases.len())
            }
            Self::RegisterServer { uuid, address, .. } if address.is_empty() => {
                write!(f, "forget chunkserver {uuid}")
            }
            Self::RegisterServer { address, .. } => write!(f, "register chunkserver {address}"),
            Self::NoteDirectories { server, directories } => {
                write!(f, "note {} directories of {server}", directories.directories.len())
            }
            Self::RegisterMaster { address, shadow, .. } => {
                write!(f, "register {} {address}", if *shadow { "shadow" } else { "master" })
            }
            Self::Snapshot { source, target } => write!(f, "snapshot {source} {target}"),
            Self::CopyFile { file, target } => write!(f, "copy {file} to {target}"),
            Self::ReserveChunk {} => f.write_str("reserve a handle"),
            Self::SkipIds {} => f.write_str("skip ids"),
            Self::ReleaseSkipped {} => f.write_str("release skipped handles"),
            Self::ReadmitServer { server, address, .. } => write!(f, "readmit {server} at {address}"),
            Self::BeginSnapshot { source, target, request } => {
                write!(f, "begin snapshot {source} {target} for {request}")
            }
            Self::BuildSnapshot { root, limit } => write!(f, "build snapshot {root}, up to {limit} rows"),
            Self::AbandonSnapshot { root, handle } => {
                write!(f, "abandon snapshot {root} because of {handle}")
            }
            Self::AcceptReplica { handle, expected_version, server }
            | Self::AcceptOlder { handle, expected_version, server } => {
                write!(f, "accept the replica of {handle} on {server} after {expected_version}")
            }
            Self::Make { at, kind, parents, changes } => {
                write!(f, "make{} {} {at}{changes}", if *parents { " -p" } else { "" }, kind_name(kind))
            }
            Self::Link { at, target } => write!(f, "link {at} {target}"),
            Self::Remove { at, recursive, forever, .. } => {
                let recursive = if *recursive { " -r" } else { "" };
                let forever = if *forever { " for good" } else { "" };
                write!(f, "remove{recursive} {at}{forever}")
            }
            Self::Move { source, target, replace, changes, .. }
            | Self::MoveIf { source, target, replace, changes, .. } => {
                write!(f, "move{} {source} {target}{changes}", if *replace { " -f" } else { "" })
            }
            Self::Change { at, changes, .. } => write!(f, "change {at}{changes}"),
            Self::GrantSteps { steps } => {
                f.write_str("steps of the grants of")?;
                steps.iter().try_for_each(|step| write!(f, " {}", step.0.handle()))
            }
            Self::ChangeAll { parts } => {
                write!(f, "change {} entries", parts.len())?;
                parts.iter().try_for_each(|part| write!(f, "; {}{}", part.0.at, part.0.changes))
            }
            Self::SetExtended { at, name, value: Some(value), .. } => {
                write!(f, "set {name:?} of {at} to {} bytes", value.len())
            }
            Self::SetExtended { at, name, value: None, .. } => write!(f, "remove {name:?} of {at}"),
            Self::NoteWrites { writes, is_final } => {
                write!(
                    f,
                    "note writes to {} {}chunks",
                    writes.len(),
                    if *is_final { "finished " } else { "" }
                )
            }
            Self::Truncate { file, length, .. } | Self::TruncateFrozen { file, length, .. } => {
                write!(f, "truncate {file} to {length} bytes")
            }
            Self::AppendAcross { file, length, .. } => write!(f, "append to {file} up to {length} bytes"),
            Self::Hold { file, client } => write!(f, "hold {file} for {client}"),
            Self::Release { file, client } => write!(f, "end the hold of {client} on {file}"),
            Self::Fill { limit } => write!(f, "count older entries, up to {limit} rows"),
            Self::FollowGoal { limit } => write!(f, "change the replication of up to {limit} chunks"),
            Self::OpenDrafts { count, given_up } => {
                write!(f, "open {count} drafts, give up the ranges from {given_up:?}")
            }
            Self::Publish { at, replace, length, handle, members, changes, .. } => {
                let replace = if *replace { " -f" } else { "" };
                write!(f, "publish{replace} {at}: {length} bytes, {handle} on {members:?}{changes}")
            }
            Self::Claim { directory, client, ids } => {
                write!(f, "claim {directory} for {client}, with {ids} ids")
            }
            Self::Unclaim { client, directories } => {
                write!(f, "end the delegations of {client} on {directories:?}")
            }
            Self::Add { at, entry, length, handle, members, .. } => {
                write!(f, "add {at} as {entry} with {length} bytes in {handle} on {members:?}")
            }
            Self::ReplaceLost { file, index, lost, copy, members, .. } => {
                write!(f, "replace the lost {lost} at {index} of {file} by {copy} on {members:?}")
            }
            Self::PublishAll { files } => {
                write!(f, "publish {} files:", files.len())?;
                files.iter().try_for_each(|file| write!(f, " {}", file.0.at))
            }
            Self::PublishInto { file, length, handle, members } => {
                write!(f, "publish into {file}: {length} bytes, {handle} on {members:?}")
            }
            Self::ExpectWrites { file, index, handle } => {
                write!(f, "expect writes to chunk {index} of {file}, {handle}")
            }
            Self::PlanServer { server, drains, maintenance_until } => {
                write!(f, "plan {server}: drains {drains:?}, maintenance until {maintenance_until:?}")
            }
            Self::ChangeAccess { change } => write!(f, "{change}"),
            Self::SetLostAfter { lost_after_ms } => {
                write!(f, "replace the replicas of chunkservers that are silent for {lost_after_ms} ms")
            }
            Self::SetRepairRate { bytes_per_second } => {
                write!(f, "limit repairs to {bytes_per_second} bytes a second")
            }
            Self::Compare { .. } => f.write_str("compare the states"),
            Self::NoteRound { .. } => f.write_str("note how far the states are compared"),
            Self::StopDeletions { faults } => write!(f, "stop deletions because of {} faults", faults.len()),
            Self::ResumeDeletions {} => f.write_str("let deletions go on"),
            Self::OpenQueue { directory, webhook, .. } => {
                write!(f, "keep the events of {directory} for {webhook:?}")
            }
            Self::CloseQueue { directory, webhook } => {
                write!(f, "drop the events of {directory} for {webhook:?}")
            }
            Self::NoteDelivery { directory, webhook, sent, .. } => {
                write!(f, "{} events of {directory} are sent to {webhook:?}", sent.number)
            }
            Self::TrimEvents {} => f.write_str("trim the events"),
            Self::NoteBackup {} => f.write_str("note a backup"),
            Self::Lock { client, target, range, .. } => write!(f, "lock {target} for {client}, {range}"),
            Self::Unlock { client, kept, .. } => write!(f, "unlock {} files for {client}", kept.len()),
            Self::FreeLocks { client } => write!(f, "free the locks of {client}"),
            Self::AddVolume { volume } => write!(f, "list {} as {}", volume.path, volume.group),
            Self::ChangeVolume { before, state, .. } => {
                write!(f, "list the volume {} as {}", before.path, state.name())
            }
            Self::BecomeVolume { new } => write!(f, "become the volume {}", new.path),
            Self::FollowRoot { position, .. } => {
                write!(f, "follow the root group at index {}", position.index)
            }
            Self::SetVersions { at, versioning, lock } => {
                write!(f, "set the versions of {at}: {versioning:?}, lock {lock:?}")
            }
            Self::MarkDeleted { at } => write!(f, "mark {at} as deleted"),
            Self::RemoveVersion { at, version, options } => {
                let bypass = if options.bypasses_governance { ", bypassing governance" } else { "" };
                write!(f, "remove version {version} of {at}{bypass}")
            }
            Self::RestoreVersion { at, version: None } => write!(f, "restore the last version of {at}"),
            Self::RestoreVersion { at, version: Some(version) } => {
                write!(f, "restore version {version} of {at}")
            }
            Self::Retain { at, version: None, change } => write!(f, "retain {at}: {change:?}"),
            Self::Retain { at, version: Some(version), change } => {
                write!(f, "retain version {version} of {at}: {change:?}")
            }
            Self::AddShareLink { link, .. } => write!(f, "make the {link}"),
            Self::EndShareLink { secret } => {
                write!(f, "revoke the share link {}", gfs_proto::access::LinkId::of(*secret))
            }
            Self::RetireVolume {} => f.write_str("retire this volume"),
            Self::SetBackupPeriod { period_ms } => write!(f, "expect a backup every {period_ms} ms"),
            Self::CopyChunk { file, index, old, version, copy, members } => {
                write!(
                    f,
                    "replace chunk {index} of {file}, {old} {version}, by its copy {copy} on {members:?}"
                )
            }
        }
    }
}

fn kind_name(kind: &EntryKind) -> &'static str {
    match kind {
        EntryKind::File {} => "file",
        EntryKind::Directory {} => "directory",
        EntryKind::Symlink { .. } => "link",
        EntryKind::Fifo {} => "fifo",
        EntryKind::Socket {} => "socket",
        EntryKind::CharacterDevice { .. } | EntryKind::BlockDevice { .. } => "device",
    }
}
