//! The replicated state: a pure function of the command log (GFS §2.6.1, §2.6.3). It uses no disk, network,
//! clock or randomness.
//!
//! [`apply`] is the only way to change the state. Lookups are in [`read`], keys and values in [`format`](mod@format).
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod access;
pub mod actor;
mod adjust;
pub mod attributes;
pub(crate) mod border;
pub mod build;
mod change;
mod chunk;
pub mod claim;
pub(crate) mod codec;
pub mod command;
pub mod draft;
pub mod extended;
pub mod fill;
pub mod find;
pub mod format;
pub mod goal;
pub mod hash;
pub mod hold;
pub mod invariant;
pub mod lease;
mod links;
mod lost;
mod member;
mod namespace;
pub mod quota;
pub mod reach;
pub mod read;
pub mod reply;
pub mod rights;
pub mod session;
mod skip;
pub mod snapshot;
pub mod table;
mod trash;
mod tree;
pub mod truncate;
pub mod walk;
pub mod writes;

#[cfg(test)]
mod tests;

use gfs_proto::id::{ChunkHandle, LogIndex};
use gfs_proto::time::UnixMs;

use actor::Actor;
use change::Change;
use lease::BaseMembers;
use namespace::MissingParents;
use session::Admission;

pub use attributes::{Attributes, Changes, Condition, Sums};
pub use codec::{DecodeError, Framed};
pub use command::{Command, KindFilter, Proposal, SmallFile, TruncatedCopy, WriteReport};
pub use format::{
    AcceptedReplica, Chunk, CopyOrigin, Counters, DataDirectory, DraftRange, Entry, EntryKind, Lease, Master,
    PendingGrant, Place, Point, Server, ServerDirectories, ServerPlans, Session, Settings, SnapshotBuild,
    TrashRecord, UncountedEntries, WatchedChunk,
};
pub use reply::{Applied, Rejected, Reply};
pub use table::{MemoryState, Overlay, Row, Table, View, Writes};
pub(crate) use tree::replication_and_quota_left;
pub use walk::Address;

/// Result of a command: the changes to the state, and the answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// The changes, to be written atomically.
    pub writes: Writes,
    /// Log index at which the answer was decided; for a repeated request, the index of its first execution.
    pub decided_at: LogIndex,
    pub reply: Result<Applied, Rejected>,
    /// Chunks that were added or removed, or whose members, version or lease changed.
    pub touched: Vec<ChunkHandle>,
}

impl Outcome {
    /// Whether the state could not be read. If so, this master must stop, and must not use the outcome.
    pub fn is_damaged(&self) -> bool {
        self.reply == Err(Rejected::Damaged {})
    }
    /// The answer in the form that raft returns to the proposer.
    pub fn into_reply(self) -> Reply {
        Reply { decided_at: self.decided_at, result: self.reply }
    }
}

/// Applies one committed command. The state changes in no other way.
///
/// A refused command changes only the clock and the stored reply of its session.
pub fn apply(view: &dyn View, index: LogIndex, proposal: &Proposal) -> Outcome {
    try_apply(view, index, proposal).unwrap_or_else(|rejected| Outcome {
        writes: Writes::default(),
        decided_at: index,
        reply: Err(rejected),
        touched: Vec::new(),
    })
}

fn try_apply(view: &dyn View, index: LogIndex, proposal: &Proposal) -> Result<Outcome, Rejected> {
    let mut overlay = Overlay::new(view);
    let now = advance_clock(&mut overlay, proposal)?;
    // Look for a stored answer before any other check: the first execution of the request may have changed
    // what the other checks depend on (traps T30).
    let actor = match proposal.request {
        Some(request) => match session::admit_or_find_stored_reply(&mut overlay, now, request, proposal)? {
            Admission::Answered(Reply { decided_at, result: reply }) => {
                return Ok(Outcome { writes: overlay.into_writes(), decided_at, reply, touched: Vec::new() });
            }
            Admission::New(actor) => actor,
        },
        None => actor_of_internal_command(&overlay, &proposal.command)?,
    };
    let actor = actor.filter(|actor| {
        !border::is_use_of_own_lock(&Overlay::new(&overlay).acting_for(Some(actor)), &proposal.command)
    });
    let client = proposal.request.map(|request| request.client);
    let change = Change::new(&overlay, index, now)?.with_client(client).with_date(proposal.now);
    let mut change = change.with_actor(actor.as_ref());
    let reply = rights::check_command(change.view(), &proposal.command)
        .and_then(|()| execute_command(&mut change, proposal));
    let mut touched = Vec::new();
    match &reply {
        Ok(_) => {
            let (writes, handles) = change.into_parts();
            overlay.merge_writes(writes);
            touched = handles;
        }
        Err(Rejected::Damaged {}) => return Err(Rejected::Damaged {}),
        Err(_) => {}
    }
    if let Some(request) = proposal.request
        && !reply.as_ref().is_err_and(Rejected::is_temporary)
    {
        let reply = Reply { decided_at: index, result: reply.clone() };
        session::store_reply(&mut overlay, request, proposal.command.tag(), reply);
    }
    Ok(Outcome { writes: overlay.into_writes(), decided_at: index, reply, touched })
}

/// The user whose rights apply to a command without a request id. The leader builds large snapshots with such
/// commands, and uses the rights of the user who asked for the snapshot.
fn actor_of_internal_command(view: &dyn View, command: &Command) -> Result<Option<Actor>, Rejected> {
    if let Command::BeginSnapshot { request, .. } = command {
        return Ok(read::session(view, request.client)?.owner.actor);
    }
    if let Command::BuildSnapshot { .. } = command {
        return Ok(read::running_snapshot(view)?.and_then(|build| build.owner.actor));
    }
    Ok(None)
}

/// Advances the state's clock, which never goes back (traps T31), and returns the new time.
fn advance_clock(overlay: &mut Overlay<'_>, proposal: &Proposal) -> Result<UnixMs, Rejected> {
    if !matches!(proposal.command, Command::Bootstrap { .. }) {
        read::settings(overlay)?;
    }
    let clock = read::clock(overlay)?;
    if proposal.now > clock {
        overlay.put(Table::System, format::system::CLOCK.to_vec(), codec::encode(&proposal.now));
    }
    Ok(clock.max(proposal.now))
}

#[expect(clippy::too_many_lines, reason = "a line for each command")]
fn execute_command(change: &mut Change<'_>, proposal: &Proposal) -> Result<Applied, Rejected> {
    match &proposal.command {
        &Command::Bootstrap {
            cluster,
            chunk_bytes,
            replication,
            trash_ms,
            session_ms,
            master,
            uuid,
            ref address,
        } => {
            let created_at = change.now();
            let settings = Settings { cluster, chunk_bytes, replication, trash_ms, session_ms, created_at };
            let first = Master { master, uuid, address: address.clone(), shadow: false };
            member::bootstrap(change, &settings, &first)
        }
        Command::OpenSession { nonce } => session::open(change, *nonce, None),
        Command::RenewSession { client } => session::renew(change, *client, proposal.first_unacked),
        Command::ExpireSessions { limit } => session::expire(change, *limit),
        Command::CloseSession { client } => session::close(change, *client),
        Command::Mkdir { path, parents } => namespace::mkdir(change, path, *parents),
        Command::Create { path, replication } => namespace::create_file(change, path, *replication),
        Command::Delete { path, recursive } => namespace::delete(change, path, *recursive),
        Command::Rename { source, target, replace } => namespace::rename(change, source, target, *replace),
        Command::Undelete { entry, target } => trash::undelete(change, *entry, target),
        Command::Expedite { entry } => trash::expire_now(change, *entry),
        Command::CollectTrash { limit } => trash::collect_expired(change, *limit),
        Command::AddChunk { file, expected_count, members, primary } => {
            chunk::add_chunk(change, *file, *expected_count, members, *primary)
        }
        &Command::PrepareGrant {
            handle,
            expected_version,
            ref members,
            ref base,
            primary,
            writer,
            fresh,
        } => {
            let allowed = BaseMembers::Confirmed;
            let grant = lease::GrantRequest {
                handle,
                expected_version,
                members,
                base,
                primary,
                writer,
                fresh,
                allowed,
            };
            lease::prepare_grant(change, &grant)
        }
        Command::AcceptReplica { handle, expected_version, server } => {
            lease::accept_replica(change, *handle, *expected_version, *server, BaseMembers::Confirmed)
        }
        Command::ConfirmGrant { handle, version, lease_expires_at } => {
            lease::confirm_grant(change, *handle, *version, *lease_expires_at, &[])
        }
        Command::ConfirmUnasked { handle, version, lease_expires_at, sources } => {
            lease::confirm_grant(change, *handle, *version, *lease_expires_at, sources)
        }
        &Command::PrepareOlder { handle, expected_version, ref members, ref base, primary } => {
            let grant = lease::GrantRequest {
                handle,
                expected_version,
                members,
                base,
                primary,
                writer: false,
                fresh: false,
                allowed: BaseMembers::ConfirmedOrFormer,
            };
            lease::prepare_grant(change, &grant)
        }
        Command::AcceptOlder { handle, expected_version, server } => {
            lease::accept_replica(change, *handle, *expected_version, *server, BaseMembers::ConfirmedOrFormer)
        }
        Command::SetMinReplicas { replicas } => {
            change.put_min_replicas(*replicas);
            Ok(Applied::Done {})
        }
        Command::RaiseLevel { level } => fill::raise_level(change, *level),
        Command::ExtendLeases { leases, expires_at } => lease::extend_leases(change, leases, *expires_at),
        Command::RegisterServer { uuid, address, rack } => {
            member::register_server(change, *uuid, address, rack)
        }
        Command::NoteDirectories { server, directories } => {
            member::store_directories(change, *server, directories)
        }
        Command::RegisterMaster { uuid, address, shadow } => {
            member::register_master(change, *uuid, address, *shadow)
        }
        Command::Snapshot { source, target } => {
            snapshot::make_snapshot(change, source, target, proposal.request)
        }
        Command::BeginSnapshot { source, target, request } => {
            build::begin_snapshot(change, source, target, *request)
        }
        Command::BuildSnapshot { root, limit } => build::continue_snapshot(change, *root, *limit),
        Command::AbandonSnapshot { root, handle } => build::abandon_snapshot(change, *root, *handle),
        Command::SkipIds {} => skip::skip_ids(change),
        Command::ReleaseSkipped {} => skip::forget_skipped_handles(change),
        &Command::ReadmitServer { server, uuid, ref address, ref rack } => {
            member::readmit_server(change, server, uuid, address, rack)
        }
        Command::ReserveChunk {} => Ok(Applied::Reserved { handle: change.reserve_handle()? }),
        &Command::CopyChunk { file, index, old, version, copy, ref members } => {
            snapshot::copy_on_write(change, &snapshot::ChunkCopy { file, index, old, version, copy, members })
        }
        command if command.required_level() > change.level() => Err(Rejected::TooEarly {}),
        Command::Make { at, kind, parents, changes } => {
            namespace::make_entry(change, at, kind.clone(), changes, MissingParents::make_if(*parents))
        }
        Command::OpenUserSession { nonce, actor } => session::open(change, *nonce, Some(actor)),
        Command::Link { at, target } => links::add_hard_link(change, at, target),
        &Command::Remove { ref at, recursive, ref only, forever, condition } => {
            namespace::remove(change, at, &namespace::RemoveOptions { recursive, only, forever, condition })
        }
        Command::Move { source, target, replace, condition, length, changes }
        | Command::MoveIf { source, target, replace, condition, length, changes, .. } => {
            if let Command::MoveIf { source_condition, .. } = &proposal.command {
                let named = Address { follow: false, ..source.clone() };
                source_condition.check(&walk::look_up(change.view(), &named)?)?;
            }
            let moved = namespace::move_entry(change, source, target, *replace, *condition)?;
            adjust::finish_move(change, moved, *length, changes)
        }
        Command::Change { at, condition, changes } => {
            adjust::change_attributes(change, at, *condition, changes)
        }
        Command::FollowGoal { limit } => goal::continue_replication_changes(change, *limit),
        Command::OpenDrafts { count, given_up } => draft::reserve_handles(change, *count, given_up),
        &Command::Publish { ref at, replace, condition, length, handle, ref members, ref changes } => {
            let file = draft::NewFile { at, id: None, replace, condition, length, handle, members, changes };
            draft::publish_file(change, &file)
        }
        &Command::Add { ref at, entry, length, handle, ref members, ref changes } => {
            let id = Some(entry);
            let condition = Condition::default();
            let file = draft::NewFile { at, id, replace: false, condition, length, handle, members, changes };
            draft::publish_file(change, &file)
        }
        Command::PublishAll { files } => draft::publish_new_files(change, files),
        Command::Claim { directory, client, ids } => {
            claim::claim_directory(change, *directory, *client, *ids)
        }
        Command::Unclaim { client, directories } => claim::end_claims(change, *client, directories),
        Command::PublishInto { file, length, handle, members } => {
            draft::publish_into_empty_file(change, *file, *length, *handle, members)
        }
        &Command::ReplaceLost { file, index, lost, copy, ref members, is_last } => {
            let replacement = lost::Replacement { file, index, lost, copy, members, is_last };
            lost::replace_lost_chunk(change, &replacement)
        }
        &Command::SetExtended { ref at, ref name, ref value, must_be_new, must_exist } => {
            let value = value.as_ref();
            extended::set_or_remove_attribute(
                change,
                at,
                &extended::AttributeUpdate { name, value, must_be_new, must_exist },
            )
        }
        Command::NoteWrites { writes, is_final } => writes::apply_reports(change, writes, *is_final),
        Command::Truncate { file, length, cut } => truncate::truncate(change, *file, *length, cut.as_ref()),
        Command::Hold { file, client } => hold::hold_file(change, *file, *client),
        Command::Release { file, client } => hold::release_file(change, *file, *client),
        Command::Fill { limit } => fill::add_old_entries_to_sums(change, *limit),
        Command::ExpectWrites { file, index, handle } => {
            writes::expect_writes(change, *file, *index, *handle)
        }
        &Command::PlanServer { server, drains, maintenance_until } => {
            member::set_server_plans(change, server, drains, maintenance_until)
        }
        Command::ChangeAccess { change: wanted } => access::change_access(change, wanted),
        Command::SetLostAfter { lost_after_ms } => {
            change.put_lost_after(*lost_after_ms);
            Ok(Applied::Done {})
        }
        Command::SetRepairRate { bytes_per_second } => {
            change.put_repair_rate(*bytes_per_second);
            Ok(Applied::Done {})
        }
    }
}
