//! The service `Files`: files, directories and links with their attributes. Lookups work at any cluster
//! version. Changes need cluster version 2, because older masters don't know the commands.

use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ChunkIndex, ClientId, EntryId};
use gfs_proto::path::Name;
use gfs_proto::pattern::{PathPattern, Pattern};
use gfs_proto::versions::VersionRule;
use gfs_proto::{Error, Result, pb};
use gfs_raft::{ReadView, within_term};
use gfs_state::chunks::write_tracking;
use gfs_state::lookup::coding_rules::nearest_rule;
use gfs_state::lookup::find::Search;
use gfs_state::lookup::permissions::{self, DataUse};
use gfs_state::lookup::read::NameFilter;
use gfs_state::lookup::{path_permissions, path_walk, read, volumes};
use gfs_state::metadata::directory_sums::{inherited_replication, nearest_trash_ms};
use gfs_state::metadata::{extended_attributes, quota};
use gfs_state::schema::command::{ATTRIBUTES_LEVEL, MOVE_IF_LEVEL, PRECONDITIONS_LEVEL};
use gfs_state::{Address, Applied, Command, Condition, Entry};
use tonic::{Request, Response};

use super::FileService;
use super::lookup::StateAge;
use super::master::page_limit;
use super::versions::removal_reply;
use crate::leader::{AppendAcross, Truncation};
use crate::service::audit::{note_lookup, note_lookup_by_id};
use crate::service::context::caller::calling_actor;
use crate::service::delegations::AskedDelegation;
use crate::service::messages::refusal::Refusal;
use crate::service::messages::{attributes, convert};
use crate::service::volumes::admission::check_knows_volumes;
use crate::service::{Answer, CommittedCommand, parse_request};

/// How long setting a modification time waits for silent chunkservers.
const EARLIER_WRITES_TIMEOUT: Duration = Duration::from_secs(1);

#[gfs_proto::boxed]
impl pb::files_server::Files for FileService {
    async fn look(&self, request: Request<pb::LookRequest>) -> Answer<pb::FileReply> {
        Ok(Response::new(self.look_up(request.into_inner(), StateAge::Unchecked).await?))
    }

    async fn look_all(&self, request: Request<pb::LookAllRequest>) -> Answer<pb::LookAllReply> {
        Ok(Response::new(self.look_up_all(request.into_inner()).await?))
    }

    async fn browse(&self, request: Request<pb::BrowseRequest>) -> Answer<pb::BrowseReply> {
        let request = request.into_inner();
        let at = attributes::parse_address(request.at.as_ref())?;
        note_lookup("list", || at.clone());
        for name in [&request.after, &request.prefix].into_iter().filter(|name| !name.is_empty()) {
            Name::parse(name).map_err(|reason| Error::bad_path(name, reason))?;
        }
        let names = NameFilter { after: &request.after, prefix: &request.prefix };
        let extended = attributes::check_extended_names(&request.extended)?;
        let page = |view: &ReadView| {
            let page = read::list_entries(view, &at, names, page_limit(request.limit))?;
            let mut files = attributes::describe_entries(view, &page.items)?;
            for (entry, file) in page.items.iter().zip(&mut files) {
                attributes::add_extended(view, entry, extended, attributes::PAGED_VALUE_BYTES_MAX, file)?;
            }
            if request.with_details {
                let fitting = attributes::add_details(view, &page.items, &mut files)?;
                files.truncate(fitting);
            }
            let more = page.more || files.len() < page.items.len();
            Ok((files, more))
        };
        let ((files, more), rev) = self.context.read_state(request.freshness, page).await?;
        Ok(Response::new(pb::BrowseReply { files, more, rev }))
    }

    async fn find(&self, request: Request<pb::FindRequest>) -> Answer<pb::FindReply> {
        let known_volumes = convert::volumes_serial_in(request.metadata().as_ref());
        let request = request.into_inner();
        let at = attributes::parse_address(request.at.as_ref())?;
        note_lookup("search", || at.clone());
        let pattern = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let name = pattern(&request.name).map(|name| Pattern::parse(&name)).transpose();
        let path = pattern(&request.path).map(|path| PathPattern::parse(&path)).transpose();
        let name = name.map_err(Error::bad_argument)?;
        let path = path.map_err(Error::bad_argument)?;
        let after = pattern(&request.after).map(|after| convert::parse_path(&after)).transpose()?;
        let depth_max = if request.depth_max == 0 { u32::MAX } else { request.depth_max };
        let page = |view: &ReadView| {
            let matches = |entry: &Entry| attributes::matches_search(&request, entry);
            let search =
                Search { at, name, path, depth_max, is_from_above: request.from_above, matches: &matches };
            let found = search.page(view, after.as_ref(), page_limit(request.limit))?;
            let mut items = Vec::with_capacity(found.items.len());
            let (paths, entries): (Vec<String>, Vec<Entry>) = found.items.into_iter().unzip();
            for (path, file) in paths.into_iter().zip(attributes::describe_entries(view, &entries)?) {
                items.push(pb::Found { path, file: Some(file), closed: false, enters_volume: false });
            }
            for closed in found.closed.into_iter().rev() {
                let enters_volume = closed.entry.is_stub();
                if enters_volume || request.report_closed {
                    let file = Some(attributes::describe_entry(view, &closed.entry)?);
                    let item = pb::Found { path: closed.path, file, closed: !enters_volume, enters_volume };
                    items.insert(closed.items_before, item);
                }
            }
            Ok((items, found.next.unwrap_or_default()))
        };
        let ((found, next), rev) = self.context.read_state(request.freshness, page).await?;
        if found.iter().any(|item| item.enters_volume) {
            check_knows_volumes(&self.context, known_volumes)?;
        }
        Ok(Response::new(pb::FindReply { found, next, rev }))
    }

    async fn make(&self, request: Request<pb::MakeRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        let at = attributes::parse_address(request.at.as_ref())?;
        let kind = attributes::parse_kind(&request)?;
        let changes = attributes::parse_changes(request.changes)?;
        let command = Command::Make { at, kind, parents: request.parents, changes };
        let mut reply = self.file_reply(self.propose_file_change(request.request, command).await?)?;
        if let Some((ids, made)) = request.claim_ids.zip(reply.get_ref().file.as_ref()) {
            // The directory is made, whatever becomes of this. A repeated request gets other ids, which does no harm.
            let (directory, client) = (EntryId::from_raw(made.id), parse_request(request.request)?.id.client);
            let asked = AskedDelegation { directory, client, ids };
            reply.get_mut().claim = asked.grant(&self.context, None, 0).await.ok();
        }
        Ok(reply)
    }

    async fn link(&self, request: Request<pb::LinkRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        let at = attributes::parse_address(request.at.as_ref())?;
        let target = attributes::parse_address(request.target.as_ref())?;
        self.file_reply(self.propose_file_change(request.request, Command::Link { at, target }).await?)
    }

    async fn copy_file(&self, request: Request<pb::CopyFileRequest>) -> Answer<pb::FileReply> {
        let pb::CopyFileRequest { request, file, target } = request.into_inner();
        let target = attributes::parse_address(target.as_ref())?;
        self.file_reply(self.make_snapshot_of_file(request, EntryId::from_raw(file), target).await?)
    }

    async fn remove(&self, request: Request<pb::RemoveRequest>) -> Answer<pb::RemoveReply> {
        let request = request.into_inner();
        self.context.require_leader_at_version(ATTRIBUTES_LEVEL).await?;
        let at = attributes::parse_address(request.at.as_ref())?;
        let only = attributes::parse_removable_kinds(&request)?;
        let pb::RemoveRequest { recursive, forever, .. } = request;
        let condition = attributes::parse_condition(request.condition);
        let condition = without_condition_if_bug("remove", condition);
        let command = Command::Remove { at: at.clone(), recursive, only, forever, condition };
        let removed = self.end_leases_and_propose_unlink(request.request, &at, command).await;
        if let Err(Error::Versions { rule: VersionRule::WholeTree, .. }) =
            removed.as_ref().map_err(Refusal::error)
        {
            self.note_start_of_removal(request.request, &at).await?;
        }
        Ok(Response::new(removal_reply(removed?)))
    }

    async fn r#move(&self, request: Request<pb::MoveRequest>) -> Answer<pb::FileReply> {
        self.move_entry(request.into_inner(), None).await
    }

    async fn move_if(&self, request: Request<pb::MoveIfRequest>) -> Answer<pb::FileReply> {
        let pb::MoveIfRequest { move_request, source_condition } = request.into_inner();
        self.move_entry(move_request.unwrap_or_default(), Some(attributes::parse_condition(source_condition)))
            .await
    }

    async fn change(&self, request: Request<pb::ChangeRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        let at = attributes::parse_address(request.at.as_ref())?;
        let condition = attributes::parse_condition(request.condition);
        self.context.require_leader_at_version(ATTRIBUTES_LEVEL).await?;
        let file = self.file_with_undecided_condition(request.request, &at, condition).await?;
        let changes = attributes::parse_changes(request.changes)?;
        if changes.modified.is_some() {
            self.record_writes_to_earlier_chunks(&at).await?;
        }
        let command = Command::Change { at, condition, changes };
        if let Some(file) = self.file_if_command_is_allowed(file, request.request, &command).await? {
            let reign = self.context.require_leadership()?;
            self.context.parts.lengths.record_latest_writes(&reign, file).await?;
        }
        self.file_reply(self.context.propose_mutation(request.request, command).await?)
    }

    async fn change_all(&self, request: Request<pb::ChangeAllRequest>) -> Answer<pb::ChangeAllReply> {
        self.change_entries(request.into_inner()).await
    }

    async fn truncate(&self, request: Request<pb::TruncateRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        self.context.require_leader_at_version(ATTRIBUTES_LEVEL).await?;
        let _permit = self.context.acquire_call_permit()?;
        let reign = self.context.require_leadership()?;
        let (file, length) = (EntryId::from_raw(request.file), request.length);
        let truncation = Truncation { request: parse_request(request.request)?, file, length };
        self.context.note_write(file, format_args!("truncate {file} to {length} bytes"));
        // Catch up with the log first: it may hold the answer to an earlier attempt of this request.
        self.context.catch_up_with_leader().await?;
        if let Some(first_answer) = self.check_truncation(truncation).await? {
            return self.file_reply(first_answer);
        }
        let (rev, decided) = self.context.parts.truncations.truncate_file(&reign, truncation).await?;
        crate::service::audit::note_index(rev);
        let applied = decided.map_err(|rejected| Refusal::at_rev(rejected, rev))?;
        self.file_reply(CommittedCommand { rev: rev.raw(), applied })
    }

    async fn append_across(&self, request: Request<pb::AppendAcrossRequest>) -> Answer<pb::FileReply> {
        let pb::AppendAcrossRequest { request, file, offset, append, parts } = request.into_inner();
        self.context.require_leader_at_version(PRECONDITIONS_LEVEL).await?;
        let _permit = self.context.acquire_call_permit()?;
        let reign = self.context.require_leadership()?;
        let request = parse_request(request)?;
        let file = EntryId::from_raw(file);
        self.context.note_write(file, format_args!("append to {file} at {offset}"));
        self.context.check_session_is_callers(request.id.client).await?;
        self.context.read_state(None, |view| permissions::check_file(view, file, DataUse::Write)).await?;
        let part = |pb::PushedPart { handle, data_id, length }| {
            let meta = pb::WriteMeta { request: append, data_id, length, ..Default::default() };
            (ChunkHandle::from_raw(handle), meta)
        };
        let append = AppendAcross { request, file, offset, parts: parts.into_iter().map(part).collect() };
        let (rev, decided) = self.context.parts.truncations.append_across(&reign, append).await?;
        let applied = decided.map_err(|rejected| Refusal::at_rev(rejected, rev))?;
        self.file_reply(CommittedCommand { rev: rev.raw(), applied })
    }

    async fn settle(&self, request: Request<pb::SettleRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        self.context.require_leader_at_version(ATTRIBUTES_LEVEL).await?;
        let reign = self.context.require_leadership()?;
        let file = EntryId::from_raw(request.file);
        let index = ChunkIndex::from_raw(request.index);
        note_lookup_by_id("record the length of", file);
        let chunk = |view: &ReadView| {
            permissions::check_file(view, file, DataUse::Write)?;
            Ok((read::file_by_id(view, file)?, read::file_chunks(view, file, index, 1)?.into_iter().next()))
        };
        let ((before, chunk), _) = self.context.read_state(None, chunk).await?;
        let handle = ChunkHandle::from_raw(request.handle);
        let chunk = chunk.map(|(_, chunk)| chunk).filter(|chunk| chunk.handle == handle);
        let chunk = chunk.ok_or(Error::NoSuchChunk { handle })?;
        let written = self.context.parts.lengths.ensure_primary_and_fetch_length(&reign, &chunk).await?;
        let command = Command::NoteWrites { writes: vec![written], is_final: false };
        // Only the report of a client ends a write.
        let noted = match request.is_unfinished {
            true => self.context.commit(command).await?,
            false => self.context.propose_mutation(request.request, command).await?,
        };
        let rev = noted.rev;
        // The file may have been deleted for good since the command.
        let entry = read::file_by_id(&self.context.view(), file).unwrap_or(before);
        self.file_reply(CommittedCommand { rev, applied: Applied::Entry { entry } })
    }

    async fn list_extended(
        &self,
        request: Request<pb::ListExtendedRequest>,
    ) -> Answer<pb::ListExtendedReply> {
        let request = request.into_inner();
        let at = attributes::parse_address(request.at.as_ref())?;
        note_lookup("read the extended attributes of", || at.clone());
        let list = |view: &ReadView| extended_attributes::read_visible(view, &at, &request.name);
        let (found, rev) = self.context.read_state(request.freshness, list).await?;
        let attributes = found.into_iter().map(|(name, value)| pb::Extended { name, value: value.into() });
        Ok(Response::new(pb::ListExtendedReply { attributes: attributes.collect(), rev }))
    }

    async fn set_extended(&self, request: Request<pb::SetExtendedRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        let at = attributes::parse_address(request.at.as_ref())?;
        let command = Command::SetExtended {
            at,
            name: request.name,
            value: request.value.map(|value| value.to_vec()),
            must_be_new: request.must_be_new,
            must_exist: request.must_exist,
        };
        self.file_reply(self.propose_file_change(request.request, command).await?)
    }

    async fn hold(&self, request: Request<pb::HoldRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        let command =
            Command::Hold { file: EntryId::from_raw(request.file), client: requesting_client(&request) };
        self.file_reply(self.propose_file_change(request.request, command).await?)
    }

    async fn release(&self, request: Request<pb::HoldRequest>) -> Answer<pb::RevReply> {
        let request = request.into_inner();
        let file = EntryId::from_raw(request.file);
        let client = requesting_client(&request);
        let rev = self.propose_file_change(request.request, Command::Release { file, client }).await?.rev;
        // The session no longer keeps the file open. If the file was deleted, nobody may write to it any more.
        self.end_leases_if_deleted(file).await?;
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn usage(&self, request: Request<pb::UsageRequest>) -> Answer<pb::UsageReply> {
        let request = request.into_inner();
        let at = attributes::parse_address(request.at.as_ref())?;
        note_lookup("sum up", || at.clone());
        let usage = |view: &ReadView| {
            let entry = path_walk::look_up(view, &at)?;
            if entry.is_directory() {
                permissions::check_list(view, &entry, &at)?;
            }
            let sums =
                if entry.is_directory() { read::directory_sums(view, entry.id)? } else { entry.own_sums() };
            let is_complete =
                read::cluster_level(view)? >= ATTRIBUTES_LEVEL && read::uncounted_entries(view)?.is_none();
            let ancestors = path_walk::directories_down_to(view, entry.id)?;
            let allowance = match entry.is_directory() {
                true => (
                    inherited_replication(view, &ancestors)?,
                    quota::bytes_left(view, &ancestors)?,
                    quota::entries_left(view, &ancestors)?,
                ),
                false => (entry.replication, None, None),
            };
            let trash = quota::trash_sums(view, entry.id)?;
            let trash_ms =
                entry.is_directory().then(|| nearest_trash_ms(view, ancestors.iter())).transpose()?;
            let below = volumes::volumes_below(view, &entry)?;
            let coding = nearest_rule(&ancestors).map(attributes::describe_coding_rule);
            let top = ancestors.into_iter().find(Entry::has_versions).map(|top| top.more).unwrap_or_default();
            Ok((entry, sums, trash, trash_ms, is_complete, allowance, below, top, coding))
        };
        let ((entry, sums, trash, trash_ms, complete, allowance, below, top, coding), rev) =
            self.context.read_state(request.freshness, usage).await?;
        if !below.is_empty() && !request.knows_volumes {
            return Err(Error::HasVolumes {}.into());
        }
        Ok(Response::new(pb::UsageReply {
            trash_ms,
            files: sums.files,
            directories: sums.directories,
            bytes: sums.bytes,
            entries_max: entry.more.entries_max,
            bytes_max: entry.more.bytes_max,
            complete,
            rev,
            replication: allowance.0,
            bytes_left: allowance.1,
            entries_left: allowance.2,
            trash_entries: trash.entries(),
            trash_bytes: trash.bytes,
            volumes: below.iter().map(|row| row.group.number()).collect(),
            versions: sums.versions,
            version_bytes: sums.version_bytes,
            versioning: pb::Versioning::from(top.versioning).into(),
            lock: top.lock.map(attributes::describe_object_lock),
            versioned_directories: sums.versioned,
            coding,
            is_watched: !entry.more.event_queues.is_empty(),
        }))
    }
}

fn requesting_client(request: &pb::HoldRequest) -> ClientId {
    ClientId::from_raw(request.request.map_or(0, |request| request.client))
}

/// The deliberate bug of ignoring a condition, for `make bugs`.
fn without_condition_if_bug(bug: &str, condition: Condition) -> Condition {
    if gfs_proto::fault::has_bug(bug) { Condition::default() } else { condition }
}

impl FileService {
    /// Records what clients have written to a file up to now, so that its attributes include these writes. If no
    /// chunkserver can report the writes, the attributes stay as they are.
    pub(super) async fn record_latest_writes(&self, at: &Address) -> Result<()> {
        let written = |view: &ReadView| {
            let entry = path_walk::look_up(view, at)?;
            Ok((entry.id, entry.is_file() && !write_tracking::watched_chunks_of(view, entry.id)?.is_empty()))
        };
        // Ignore a missing file: the caller's lookup reports it.
        let Ok(((file, true), _)) = self.context.read_state(None, written).await else { return Ok(()) };
        let reign = self.context.require_leadership()?;
        if let Err(error) = self.context.parts.lengths.record_latest_writes(&reign, file).await {
            tracing::debug!(%file, %error, "the attributes of a file may miss its last writes");
        }
        Ok(())
    }

    /// A writer reports only its last chunk. The heartbeats for the others would replace a modification time that is set now.
    async fn record_writes_to_earlier_chunks(&self, at: &Address) -> Result<()> {
        if !path_walk::look_up(&self.context.view(), at).is_ok_and(|entry| entry.chunk_count > 1) {
            return Ok(());
        }
        tokio::time::timeout(EARLIER_WRITES_TIMEOUT, self.record_latest_writes(at)).await.unwrap_or(Ok(()))
    }

    async fn move_entry(
        &self,
        request: pb::MoveRequest,
        source_condition: Option<Condition>,
    ) -> Answer<pb::FileReply> {
        self.context.require_leader_at_version(ATTRIBUTES_LEVEL).await?;
        let pb::MoveRequest { replace, length, is_written_in_order, .. } = request;
        let source = Address { follow: false, ..attributes::parse_address(request.source.as_ref())? };
        let at = attributes::parse_address(request.target.as_ref())?;
        let target = at.clone();
        let condition = attributes::parse_condition(request.condition);
        let changes =
            attributes::parse_changes_of_replacement(request.changes, self.context.cluster_version()?)?;
        let reign = self.context.require_leadership()?;
        let mut _no_leases = None;
        let may_hide_overwrites = length.is_some() && !is_written_in_order;
        let finished =
            may_hide_overwrites.then(|| path_walk::look_up(&self.context.view(), &source).ok()).flatten();
        let command = if let Some(source_condition) = source_condition {
            self.context.node.require_level(MOVE_IF_LEVEL).await?;
            // End the leases, so that no write is acknowledged between the check of the condition and the move.
            let file = self.file_with_undecided_condition(request.request, &source, source_condition).await?;
            let command =
                Command::MoveIf { source, source_condition, target, replace, condition, length, changes };
            if let Some(file) = self.file_if_command_is_allowed(file, request.request, &command).await? {
                _no_leases = Some(self.context.parts.unlinks.end_and_block_leases(&reign, file).await?);
                self.context.parts.lengths.record_latest_writes(&reign, file).await?;
            }
            command
        } else {
            let condition = without_condition_if_bug("move", condition);
            Command::Move { source, target, replace, condition, length, changes }
        };
        let finished = finished.filter(Entry::is_file).map(|file| file.id);
        if let Some(file) = self.file_if_command_is_allowed(finished, request.request, &command).await? {
            self.context.parts.lengths.revoke_leases_of_overwritten(&reign, file).await?;
        }
        let moved = if replace {
            within_term(reign.term, self.unlink_in_reign(&reign, request.request, &at, command)).await?
        } else {
            within_term(reign.term, self.context.propose_mutation(request.request, command)).await?
        };
        self.file_reply(moved)
    }

    pub(super) async fn propose_file_change(
        &self,
        request: Option<pb::RequestId>,
        command: Command,
    ) -> Result<CommittedCommand, Refusal> {
        self.context.require_leadership()?;
        self.context.propose_mutation(request, command).await
    }

    /// The answer to a command that made or changed an entry.
    #[expect(clippy::wildcard_enum_match_arm, reason = "each command has one kind of answer")]
    pub(super) fn file_reply(
        &self,
        CommittedCommand { rev, applied }: CommittedCommand,
    ) -> Answer<pb::FileReply> {
        let entry: Entry = match applied {
            Applied::Entry { entry } | Applied::Moved { entry, .. } | Applied::Truncated { entry, .. } => {
                entry
            }
            other => return Err(convert::unexpected_answer_error(&other).into()),
        };
        let file = describe_changed_entry(&self.context.caller_view(), &entry);
        Ok(Response::new(pb::FileReply { file: Some(file), rev, ..Default::default() }))
    }

    /// Checks the caller's rights before a truncation freezes and copies chunks. Call `catch_up_with_leader` first. If
    /// the request is a repeat and the caller has lost the right to write since, returns the stored answer.
    pub(crate) async fn check_truncation(
        &self,
        truncation: Truncation,
    ) -> Result<Option<CommittedCommand>, Refusal> {
        if calling_actor().is_none() {
            return Ok(None);
        }
        let Truncation { request, file, .. } = truncation;
        self.context.check_session_is_callers(request.id.client).await?;
        {
            let view = self.context.caller_view();
            let Err(rejected) = permissions::check_file(&view, file, DataUse::Write) else { return Ok(None) };
            if !matches!(read::stored_reply(&view, request.id.client, request.id.sequence), Ok(Some(_))) {
                return Err(Refusal::at_rev(rejected, view.applied()));
            }
        }
        let repeated = self.context.parts.truncations.command_for_repeat(truncation)?;
        self.context.propose(Some(request.id), request.first_unacked, repeated).await.map(Some)
    }
}

pub(super) fn describe_changed_entry(view: &ReadView, entry: &Entry) -> pb::Attributes {
    let mut file = attributes::describe_committed_entry(view, entry);
    // With hard links, the stored name may be in a directory that the caller may not search. If so, hide it.
    if entry.more.further_names > 0 && path_permissions::check_main_name(view, entry).is_err() {
        (file.name, file.parent) = (String::new(), 0);
    }
    file
}
