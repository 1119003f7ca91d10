//! Applies one command: finds the stored reply of a repeated request, checks the caller's rights, and calls the code
//! of the command.

use gfs_proto::id::{ChunkHandle, LogIndex, ServerId};
use gfs_proto::time::UnixMs;

use super::admin::{access, checks, own_volume, registration, share_links, version_upgrade, volume_list};
use super::change::Change;
use super::chunks::lease::{self, BaseMembers};
use super::chunks::{
    add_chunk, append_across, copy_on_write, forms, replace_lost, set_replication, truncate, write_tracking,
};
use super::events::queues::{self, DeliveryReport};
use super::lookup::{path_walk, permissions, read};
use super::metadata::extended_attributes;
use super::namespace::entries::{self, MissingParents};
use super::namespace::{
    append_lock, delegated_directories, held_files, large_snapshot, links, object_lock, set_attributes,
    small_files, snapshot, trash, undelete, version_commands,
};
use super::schema::actor::Actor;
use super::schema::{codec, format};
use super::session::{self, Admission};
use super::{
    Address, Applied, Command, Condition, Master, Overlay, Proposal, Rejected, Reply, Settings, Table, View,
    Writes, id_skip, incarnation, locks,
};
use crate::Chunk;
use crate::namespace::snapshot_cut;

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
    /// The confirmed members that these chunks had before.
    pub former_members: Vec<(ChunkHandle, ServerId)>,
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
        former_members: Vec::new(),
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
                return Ok(Outcome {
                    writes: overlay.into_writes(),
                    decided_at,
                    reply,
                    touched: Vec::new(),
                    former_members: Vec::new(),
                });
            }
            Admission::New(actor) => actor,
        },
        None => actor_of_internal_command(&overlay, &proposal.command)?,
    };
    let actor = actor.filter(|actor| {
        !append_lock::is_use_of_own_lock(&Overlay::new(&overlay).acting_for(Some(actor)), &proposal.command)
    });
    let client = proposal.request.map(|request| request.client);
    let change = Change::new(&overlay, index, now)?.with_client(client).with_date(proposal.now);
    let mut change = change.with_actor(actor.as_ref());
    let reply = permissions::check_command(change.view(), &proposal.command)
        .and_then(|()| checks::refuse_if_stopped(&change, &proposal.command))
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
    snapshot_cut::note_changes(view, &mut overlay)?;
    let members_of = |chunk: Chunk| chunk.members.into_iter().map(move |server| (chunk.handle, server));
    let former_members = read::existing_chunks(view, &touched)?.into_iter().flat_map(members_of).collect();
    Ok(Outcome { writes: overlay.into_writes(), decided_at: index, reply, touched, former_members })
}

/// The user whose rights apply to a command without a request id. The leader builds large snapshots with such
/// commands, and uses the rights of the user who asked for the snapshot. Locks are taken without an id, too.
fn actor_of_internal_command(view: &dyn View, command: &Command) -> Result<Option<Actor>, Rejected> {
    if let Command::Lock { client, .. } = command {
        return Ok(read::session(view, *client)?.owner.actor);
    }
    if let Command::BeginSnapshot { request, .. } = command {
        return Ok(read::session(view, request.client)?.owner.actor);
    }
    if let Command::BuildSnapshot { .. } = command {
        return Ok(read::running_snapshot(view)?.and_then(|build| build.more.actor));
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
            registration::bootstrap(change, &settings, &first)
        }
        Command::OpenSession { nonce } => session::open(change, *nonce, None),
        Command::RenewSession { client } => session::renew(change, *client, proposal.first_unacked),
        Command::ExpireSessions { limit } => session::expire(change, *limit),
        Command::CloseSession { client } => session::close(change, *client),
        Command::Mkdir { path, parents } => entries::mkdir(change, path, *parents),
        Command::Create { path, replication } => entries::create_file(change, path, *replication),
        Command::Delete { path, recursive } => entries::delete(change, path, *recursive),
        Command::Rename { source, target, replace } => entries::rename(change, source, target, *replace),
        Command::Undelete { entry, target } => undelete::undelete(change, *entry, target),
        Command::Expedite { entry } => trash::expire_now(change, *entry),
        Command::CollectTrash { limit } => trash::collect_expired(change, *limit),
        Command::AddChunk { file, expected_count, members, primary } => {
            add_chunk::add_chunk(change, *file, *expected_count, members, *primary)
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
            object_lock::check_may_lose_data(change, *handle)?;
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
            object_lock::check_may_lose_data(change, *handle)?;
            lease::accept_replica(change, *handle, *expected_version, *server, BaseMembers::ConfirmedOrFormer)
        }
        Command::SetMinReplicas { replicas } => {
            change.put_min_replicas(*replicas);
            Ok(Applied::Done {})
        }
        Command::RaiseLevel { level } => version_upgrade::raise_cluster_version(change, *level),
        Command::ExtendLeases { leases, expires_at } => lease::extend_leases(change, leases, *expires_at),
        Command::RegisterServer { uuid, address, rack } => {
            registration::register_server(change, *uuid, address, rack)
        }
        Command::NoteDirectories { server, directories } => {
            registration::store_directories(change, *server, directories)
        }
        Command::RegisterMaster { uuid, address, shadow } => {
            registration::register_master(change, *uuid, address, *shadow)
        }
        Command::Snapshot { source, target } => {
            snapshot::make_snapshot(change, source, target, proposal.request)
        }
        Command::CopyFile { file, target } => snapshot::copy_file(change, *file, target),
        Command::BeginSnapshot { source, target, request } => {
            large_snapshot::begin_snapshot(change, source, target, *request)
        }
        Command::BuildSnapshot { root, limit } => large_snapshot::continue_snapshot(change, *root, *limit),
        Command::AbandonSnapshot { root, handle } => large_snapshot::abandon_snapshot(change, *root, *handle),
        Command::SkipIds {} => id_skip::skip_ids(change),
        Command::ReleaseSkipped {} => id_skip::forget_skipped_handles(change),
        &Command::ReadmitServer { server, uuid, ref address, ref rack } => {
            registration::readmit_server(change, server, uuid, address, rack)
        }
        Command::ReserveChunk {} => Ok(Applied::Reserved { handle: change.reserve_handle()? }),
        &Command::CopyChunk { file, index, old, version, copy, ref members } => copy_on_write::copy_on_write(
            change,
            &copy_on_write::ChunkCopy { file, index, old, version, copy, members },
        ),
        Command::BeginIncarnation { former } => incarnation::begin(change, former),
        command if command.required_level() > change.level() => Err(Rejected::TooEarly {}),
        Command::Make { at, kind, parents, changes } => {
            entries::make_entry(change, at, kind.clone(), changes, MissingParents::make_if(*parents))
        }
        Command::OpenUserSession { nonce, actor } => session::open(change, *nonce, Some(actor)),
        Command::Link { at, target } => links::add_hard_link(change, at, target),
        &Command::Remove { ref at, recursive, ref only, forever, condition } => {
            entries::remove(change, at, &entries::RemoveOptions { recursive, only, forever, condition })
        }
        Command::Move { source, target, replace, condition, length, changes }
        | Command::MoveIf { source, target, replace, condition, length, changes, .. } => {
            if let Command::MoveIf { source_condition, .. } = &proposal.command {
                let named = Address { follow: false, ..source.clone() };
                source_condition.check(&path_walk::look_up(change.view(), &named)?)?;
            }
            let moved = entries::move_entry(change, source, target, *replace, *condition)?;
            set_attributes::finish_move(change, moved, *length, changes)
        }
        Command::Change { at, condition, changes } => {
            set_attributes::change_attributes(change, at, *condition, changes)
        }
        Command::ChangeAll { parts } => set_attributes::change_all(change, parts),
        Command::PrepareForm { handle, expected_version, form } => {
            forms::prepare_form(change, *handle, *expected_version, form)
        }
        &Command::RestoreForm { handle, expected_version, ref form, content, accepted } => {
            if accepted.is_some() {
                object_lock::check_may_lose_data(change, handle)?;
            }
            forms::restore_form(
                change,
                &forms::RestoredForm { handle, expected_version, form, content, accepted },
            )
        }
        Command::FollowGoal { limit } => set_replication::continue_replication_changes(change, *limit),
        Command::OpenDrafts { count, given_up } => small_files::reserve_handles(change, *count, given_up),
        &Command::Publish { ref at, replace, condition, length, handle, ref members, ref changes } => {
            let file =
                small_files::NewFile { at, id: None, replace, condition, length, handle, members, changes };
            small_files::publish_file(change, &file)
        }
        &Command::Add { ref at, entry, length, handle, ref members, ref changes } => {
            let id = Some(entry);
            let condition = Condition::default();
            let file =
                small_files::NewFile { at, id, replace: false, condition, length, handle, members, changes };
            small_files::publish_file(change, &file)
        }
        Command::PublishAll { files } => small_files::publish_new_files(change, files),
        Command::Claim { directory, client, ids } => {
            delegated_directories::delegate_directory(change, *directory, *client, *ids)
        }
        Command::Unclaim { client, directories } => {
            delegated_directories::end_delegations(change, *client, directories)
        }
        Command::PublishInto { file, length, handle, members } => {
            small_files::publish_into_empty_file(change, *file, *length, *handle, members)
        }
        &Command::ReplaceLost { file, index, lost, copy, ref members, is_last } => {
            let replacement = replace_lost::Replacement { file, index, lost, copy, members, is_last };
            replace_lost::replace_lost_chunk(change, &replacement)
        }
        &Command::SetExtended { ref at, ref name, ref value, must_be_new, must_exist } => {
            let value = value.as_ref();
            extended_attributes::set_or_remove_attribute(
                change,
                at,
                &extended_attributes::AttributeUpdate { name, value, must_be_new, must_exist },
            )
        }
        Command::NoteWrites { writes, is_final } => write_tracking::apply_reports(change, writes, *is_final),
        Command::Truncate { file, length, cut } => truncate::truncate(change, *file, *length, cut.as_ref()),
        Command::TruncateFrozen { file, length, cut, frozen } => {
            truncate::truncate_frozen(change, *file, *length, cut.as_ref(), frozen)
        }
        Command::AppendAcross { file, length, copies, frozen } => {
            append_lock::check_not_locked(change.view(), *file, change.now())?;
            append_across::append_across(change, *file, *length, copies, frozen)
        }
        Command::ConfirmRevocation { handle, version, sources, length } => {
            lease::confirm_revocation(change, *handle, *version, sources, *length)
        }
        Command::GrantSteps { steps } => lease::take_steps(change, steps),
        Command::Hold { file, client } => held_files::hold_file(change, *file, *client),
        Command::Release { file, client } => held_files::release_file(change, *file, *client),
        Command::Fill { limit } => version_upgrade::add_old_entries_to_sums(change, *limit),
        Command::ExpectWrites { file, index, handle } => {
            write_tracking::expect_writes(change, *file, *index, *handle)
        }
        &Command::PlanServer { server, drains, maintenance_until } => {
            registration::set_server_plans(change, server, drains, maintenance_until)
        }
        Command::ChangeAccess { change: wanted } => access::change_access(change, wanted),
        Command::AddShareLink { link, token } => share_links::add(change, link, *token),
        Command::EndShareLink { secret } => {
            change.end_share_links(vec![*secret]);
            Ok(Applied::Done {})
        }
        &Command::Lock { client, target, range, widens, ref about } => {
            locks::lock(change, &locks::WantedLock { client, target, range, widens, about })
        }
        Command::Unlock { client, kept, changes_mark } => locks::unlock(change, *client, kept, *changes_mark),
        Command::FreeLocks { client } => locks::free_ended(change, *client),
        Command::AddVolume { volume } => volume_list::add_volume(change, volume),
        Command::ChangeVolume { before, state, masters } => {
            volume_list::change_volume(change, before, *state, masters)
        }
        Command::BecomeVolume { new } => own_volume::become_volume(change, new),
        Command::FollowRoot { position, news } => own_volume::follow_root(change, *position, news),
        Command::RetireVolume {} => own_volume::retire(change),
        Command::OpenQueue { directory, webhook, opened_by, bytes_max } => {
            queues::open(change, *directory, webhook, *opened_by, *bytes_max)
        }
        Command::CloseQueue { directory, webhook } => queues::close(change, *directory, webhook),
        &Command::NoteDelivery { directory, ref webhook, sender, sent, ref error, made_up_for } => {
            let report = DeliveryReport { sender, sent, error: error.as_ref(), made_up_for };
            queues::note_delivery(change, directory, webhook, &report)
        }
        Command::PutBack { entry, target, as_old_version: false } => {
            undelete::with_directories(change, *entry, target)
        }
        Command::PutBack { entry, target, as_old_version: true } => {
            undelete::as_old_version(change, *entry, target)
        }
        Command::BeginRemoval { directory, client } => undelete::begin_removal(change, *directory, *client),
        Command::EndRestore {} => incarnation::end_restore(change),
        Command::DropSavedRows { limit } => snapshot_cut::drop_saved_rows(change, *limit),
        Command::TrimEvents {} => queues::trim(change),
        Command::SetVersions { at, versioning, lock } => {
            version_commands::configure(change, at, *versioning, *lock)
        }
        Command::MarkDeleted { at } => version_commands::mark_deleted(change, at),
        Command::RemoveVersion { at, version, options } => {
            version_commands::remove_version(change, at, *version, options)
        }
        Command::RestoreVersion { at, version } => version_commands::restore_version(change, at, *version),
        Command::Retain { at, version, change: wanted } => object_lock::retain(change, at, *version, *wanted),
        Command::Compare { .. } => Ok(Applied::Done {}),
        Command::NoteRound { round, was_flawless } => checks::note_round(change, round, *was_flawless),
        Command::StopDeletions { faults } => checks::stop_deletions(change, faults),
        Command::ResumeDeletions {} => checks::resume_deletions(change),
        Command::NoteBackup {} => checks::note_backup(change),
        Command::SetBackupPeriod { period_ms } => checks::set_backup_period(change, *period_ms),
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
