//! The replicated state: a pure function of the command log (GFS §2.6.1, §2.6.3). It uses no disk, network,
//! clock or randomness.
//!
//! [`apply`] is the only way to change the state. Lookups are in [`lookup`], keys and values in [`schema`].
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod admin;
mod change;
pub mod chunks;
mod id_skip;
pub mod invariant;
pub mod lookup;
pub mod metadata;
pub mod namespace;
pub mod schema;
pub mod session;

#[cfg(test)]
mod tests;

use gfs_proto::id::{ChunkHandle, LogIndex};
use gfs_proto::time::UnixMs;

use change::Change;
use chunks::lease::BaseMembers;
use namespace::entries::MissingParents;
use schema::actor::Actor;
use session::Admission;

pub use lookup::path_walk::Address;
pub(crate) use metadata::directory_sums::replication_and_quota_left;
pub use schema::attributes::{Attributes, Changes, Condition, Sums};
pub use schema::codec::{DecodeError, Framed};
pub use schema::command::{Command, KindFilter, Proposal, SmallFile, TruncatedCopy, WriteReport};
pub use schema::format::{
    AcceptedReplica, Chunk, CopyOrigin, Counters, DataDirectory, DraftRange, Entry, EntryKind, Lease, Master,
    PendingGrant, Place, Point, Server, ServerDirectories, ServerPlans, Session, Settings, SnapshotBuild,
    TrashRecord, UncountedEntries, WatchedChunk,
};
pub use schema::reply::{Applied, Rejected, Reply};
pub use schema::table::{MemoryState, Overlay, Row, Table, View, Writes};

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
        !namespace::append_lock::is_use_of_own_lock(
            &Overlay::new(&overlay).acting_for(Some(actor)),
            &proposal.command,
        )
    });
    let client = proposal.request.map(|request| request.client);
    let change = Change::new(&overlay, index, now)?.with_client(client).with_date(proposal.now);
    let mut change = change.with_actor(actor.as_ref());
    let reply = lookup::permissions::check_command(change.view(), &proposal.command)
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
        return Ok(lookup::read::session(view, request.client)?.owner.actor);
    }
    if let Command::BuildSnapshot { .. } = command {
        return Ok(lookup::read::running_snapshot(view)?.and_then(|build| build.owner.actor));
    }
    Ok(None)
}

/// Advances the state's clock, which never goes back (traps T31), and returns the new time.
fn advance_clock(overlay: &mut Overlay<'_>, proposal: &Proposal) -> Result<UnixMs, Rejected> {
    if !matches!(proposal.command, Command::Bootstrap { .. }) {
        lookup::read::settings(overlay)?;
    }
    let clock = lookup::read::clock(overlay)?;
    if proposal.now > clock {
        overlay.put(
            Table::System,
            schema::format::system::CLOCK.to_vec(),
            schema::codec::encode(&proposal.now),
        );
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
            admin::registration::bootstrap(change, &settings, &first)
        }
        Command::OpenSession { nonce } => session::open(change, *nonce, None),
        Command::RenewSession { client } => session::renew(change, *client, proposal.first_unacked),
        Command::ExpireSessions { limit } => session::expire(change, *limit),
        Command::CloseSession { client } => session::close(change, *client),
        Command::Mkdir { path, parents } => namespace::entries::mkdir(change, path, *parents),
        Command::Create { path, replication } => namespace::entries::create_file(change, path, *replication),
        Command::Delete { path, recursive } => namespace::entries::delete(change, path, *recursive),
        Command::Rename { source, target, replace } => {
            namespace::entries::rename(change, source, target, *replace)
        }
        Command::Undelete { entry, target } => namespace::trash::undelete(change, *entry, target),
        Command::Expedite { entry } => namespace::trash::expire_now(change, *entry),
        Command::CollectTrash { limit } => namespace::trash::collect_expired(change, *limit),
        Command::AddChunk { file, expected_count, members, primary } => {
            chunks::add_chunk::add_chunk(change, *file, *expected_count, members, *primary)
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
            let grant = chunks::lease::GrantRequest {
                handle,
                expected_version,
                members,
                base,
                primary,
                writer,
                fresh,
                allowed,
            };
            chunks::lease::prepare_grant(change, &grant)
        }
        Command::AcceptReplica { handle, expected_version, server } => {
            chunks::lease::accept_replica(change, *handle, *expected_version, *server, BaseMembers::Confirmed)
        }
        Command::ConfirmGrant { handle, version, lease_expires_at } => {
            chunks::lease::confirm_grant(change, *handle, *version, *lease_expires_at, &[])
        }
        Command::ConfirmUnasked { handle, version, lease_expires_at, sources } => {
            chunks::lease::confirm_grant(change, *handle, *version, *lease_expires_at, sources)
        }
        &Command::PrepareOlder { handle, expected_version, ref members, ref base, primary } => {
            let grant = chunks::lease::GrantRequest {
                handle,
                expected_version,
                members,
                base,
                primary,
                writer: false,
                fresh: false,
                allowed: BaseMembers::ConfirmedOrFormer,
            };
            chunks::lease::prepare_grant(change, &grant)
        }
        Command::AcceptOlder { handle, expected_version, server } => chunks::lease::accept_replica(
            change,
            *handle,
            *expected_version,
            *server,
            BaseMembers::ConfirmedOrFormer,
        ),
        Command::SetMinReplicas { replicas } => {
            change.put_min_replicas(*replicas);
            Ok(Applied::Done {})
        }
        Command::RaiseLevel { level } => admin::version_upgrade::raise_level(change, *level),
        Command::ExtendLeases { leases, expires_at } => {
            chunks::lease::extend_leases(change, leases, *expires_at)
        }
        Command::RegisterServer { uuid, address, rack } => {
            admin::registration::register_server(change, *uuid, address, rack)
        }
        Command::NoteDirectories { server, directories } => {
            admin::registration::store_directories(change, *server, directories)
        }
        Command::RegisterMaster { uuid, address, shadow } => {
            admin::registration::register_master(change, *uuid, address, *shadow)
        }
        Command::Snapshot { source, target } => {
            namespace::snapshot::make_snapshot(change, source, target, proposal.request)
        }
        Command::BeginSnapshot { source, target, request } => {
            namespace::large_snapshot::begin_snapshot(change, source, target, *request)
        }
        Command::BuildSnapshot { root, limit } => {
            namespace::large_snapshot::continue_snapshot(change, *root, *limit)
        }
        Command::AbandonSnapshot { root, handle } => {
            namespace::large_snapshot::abandon_snapshot(change, *root, *handle)
        }
        Command::SkipIds {} => id_skip::skip_ids(change),
        Command::ReleaseSkipped {} => id_skip::forget_skipped_handles(change),
        &Command::ReadmitServer { server, uuid, ref address, ref rack } => {
            admin::registration::readmit_server(change, server, uuid, address, rack)
        }
        Command::ReserveChunk {} => Ok(Applied::Reserved { handle: change.reserve_handle()? }),
        &Command::CopyChunk { file, index, old, version, copy, ref members } => {
            namespace::snapshot::copy_on_write(
                change,
                &namespace::snapshot::ChunkCopy { file, index, old, version, copy, members },
            )
        }
        command if command.required_level() > change.level() => Err(Rejected::TooEarly {}),
        Command::Make { at, kind, parents, changes } => namespace::entries::make_entry(
            change,
            at,
            kind.clone(),
            changes,
            MissingParents::make_if(*parents),
        ),
        Command::OpenUserSession { nonce, actor } => session::open(change, *nonce, Some(actor)),
        Command::Link { at, target } => namespace::links::add_hard_link(change, at, target),
        &Command::Remove { ref at, recursive, ref only, forever, condition } => namespace::entries::remove(
            change,
            at,
            &namespace::entries::RemoveOptions { recursive, only, forever, condition },
        ),
        Command::Move { source, target, replace, condition, length, changes }
        | Command::MoveIf { source, target, replace, condition, length, changes, .. } => {
            if let Command::MoveIf { source_condition, .. } = &proposal.command {
                let named = Address { follow: false, ..source.clone() };
                source_condition.check(&lookup::path_walk::look_up(change.view(), &named)?)?;
            }
            let moved = namespace::entries::move_entry(change, source, target, *replace, *condition)?;
            namespace::set_attributes::finish_move(change, moved, *length, changes)
        }
        Command::Change { at, condition, changes } => {
            namespace::set_attributes::change_attributes(change, at, *condition, changes)
        }
        Command::FollowGoal { limit } => {
            chunks::set_replication::continue_replication_changes(change, *limit)
        }
        Command::OpenDrafts { count, given_up } => {
            namespace::small_files::reserve_handles(change, *count, given_up)
        }
        &Command::Publish { ref at, replace, condition, length, handle, ref members, ref changes } => {
            let file = namespace::small_files::NewFile {
                at,
                id: None,
                replace,
                condition,
                length,
                handle,
                members,
                changes,
            };
            namespace::small_files::publish_file(change, &file)
        }
        &Command::Add { ref at, entry, length, handle, ref members, ref changes } => {
            let id = Some(entry);
            let condition = Condition::default();
            let file = namespace::small_files::NewFile {
                at,
                id,
                replace: false,
                condition,
                length,
                handle,
                members,
                changes,
            };
            namespace::small_files::publish_file(change, &file)
        }
        Command::PublishAll { files } => namespace::small_files::publish_new_files(change, files),
        Command::Claim { directory, client, ids } => {
            namespace::claimed_directories::claim_directory(change, *directory, *client, *ids)
        }
        Command::Unclaim { client, directories } => {
            namespace::claimed_directories::end_claims(change, *client, directories)
        }
        Command::PublishInto { file, length, handle, members } => {
            namespace::small_files::publish_into_empty_file(change, *file, *length, *handle, members)
        }
        &Command::ReplaceLost { file, index, lost, copy, ref members, is_last } => {
            let replacement = chunks::replace_lost::Replacement { file, index, lost, copy, members, is_last };
            chunks::replace_lost::replace_lost_chunk(change, &replacement)
        }
        &Command::SetExtended { ref at, ref name, ref value, must_be_new, must_exist } => {
            let value = value.as_ref();
            metadata::extended_attributes::set_or_remove_attribute(
                change,
                at,
                &metadata::extended_attributes::AttributeUpdate { name, value, must_be_new, must_exist },
            )
        }
        Command::NoteWrites { writes, is_final } => {
            chunks::write_tracking::apply_reports(change, writes, *is_final)
        }
        Command::Truncate { file, length, cut } => {
            chunks::truncate::truncate(change, *file, *length, cut.as_ref())
        }
        Command::Hold { file, client } => namespace::held_files::hold_file(change, *file, *client),
        Command::Release { file, client } => namespace::held_files::release_file(change, *file, *client),
        Command::Fill { limit } => admin::version_upgrade::add_old_entries_to_sums(change, *limit),
        Command::ExpectWrites { file, index, handle } => {
            chunks::write_tracking::expect_writes(change, *file, *index, *handle)
        }
        &Command::PlanServer { server, drains, maintenance_until } => {
            admin::registration::set_server_plans(change, server, drains, maintenance_until)
        }
        Command::ChangeAccess { change: wanted } => admin::access::change_access(change, wanted),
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
