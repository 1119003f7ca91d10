//! The service `Drafts` creates or fills small files with one commit (docs/develop/protocol.md, Small files).

use gfs_proto::id::{ChunkHandle, EntryId, ServerId};
use gfs_proto::limits::LATE_SERVERS_MAX;
use gfs_proto::{Error, Result, pb, trace};
use gfs_state::namespace::small_files;
use gfs_state::schema::command::ATTRIBUTES_LEVEL;
use gfs_state::{Command, Condition, Framed, SmallFile};
use tonic::{Request, Response};

use super::FileService;
use super::master::place_new_chunk;
use crate::service::Answer;
use crate::service::context::Context;
use crate::service::messages::attributes;
use crate::service::messages::convert::check_group_size;

/// Maximum number of drafts in one answer.
const DRAFTS_MAX: u32 = gfs_proto::limits::DRAFTS_MAX;
/// This many drafts in a row get the same servers, so that each server stores them with one sync.
const PLACED_TOGETHER: usize = 16;

#[gfs_proto::boxed]
impl pb::drafts_server::Drafts for FileService {
    async fn begin(&self, request: Request<pb::BeginRequest>) -> Answer<pb::BeginReply> {
        let request = request.into_inner();
        self.context.require_leader_at_version(ATTRIBUTES_LEVEL).await?;
        self.check_servers_support_drafts()?;
        let at = attributes::parse_address(request.at.as_ref())?;
        // An outdated state is good enough to choose the number of replicas: the number is checked again when
        // the file is published.
        let goal = small_files::replication_at(&self.context.caller_view(), &at, request.replication)
            .map_err(Error::from)?;
        let handles = self.context.parts.drafts.allocate_handles(request.count.clamp(1, DRAFTS_MAX)).await?;
        let late: Vec<ServerId> =
            request.late_servers.iter().copied().take(LATE_SERVERS_MAX).map(ServerId::from_raw).collect();
        let mut drafts = Vec::with_capacity(handles.len());
        for together in handles.chunks(PLACED_TOGETHER) {
            let (members, _) = place_new_chunk(&self.context, goal, &late)?;
            let takes_parts = self.context.soft.with(|cluster, _, _| {
                members.iter().all(|id| cluster.servers.get(id).is_some_and(|it| it.knows_parts_and_xxh3))
            });
            let servers: Vec<_> =
                members.into_iter().map(|server| self.context.soft.describe_server(server)).collect();
            let draft = |handle: &ChunkHandle| pb::Draft {
                handle: handle.raw(),
                servers: servers.clone(),
                takes_parts,
                ..Default::default()
            };
            drafts.extend(together.iter().map(draft));
        }
        let drafts = self.chunks.with_draft_chunk_tokens(drafts)?;
        Ok(Response::new(pb::BeginReply { drafts, can_inherit: true }))
    }

    async fn publish_all(&self, request: Request<pb::PublishAllRequest>) -> Answer<pb::PublishAllReply> {
        let request = request.into_inner();
        check_group_size(request.files.len())?;
        let trails = &request.trails;
        trace::with_timing(|timing| timing.set_group(trails));
        self.context.require_leadership()?;
        let files =
            request.files.into_iter().map(|file| self.parse_small_file(file)).collect::<Result<Vec<_>>>()?;
        let files = mixed_up_if_bug(files);
        let command = Command::PublishAll { files: files.iter().cloned().map(Framed).collect() };
        let batch =
            self.propose_batch(request.request, command, &files, trails, Context::record_publication).await?;
        let published = files.iter().zip(&batch.entries).filter(|(_, entry)| entry.is_some());
        let published = published.map(|(file, _)| (file.handle, file.length, &*file.members));
        self.context.parts.drafts.record_published(published);
        let view = self.context.caller_view();
        let files = batch.replies(|entry| attributes::describe_committed_entry(&view, entry));
        Ok(Response::new(pb::PublishAllReply { files }))
    }

    async fn publish(&self, request: Request<pb::PublishRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        self.context.require_leadership()?;
        let at = attributes::parse_address(request.target.as_ref())?;
        let handle =
            self.chunks.verified_handle_or_dummy(request.handle, &request.servers, &request.receipt)?;
        let members: Vec<ServerId> = request.servers.into_iter().map(ServerId::from_raw).collect();
        let length = request.length;
        if request.entry != 0 {
            let changes = attributes::parse_changes(request.changes)?;
            let entry = EntryId::from_raw(request.entry);
            let command = Command::Add { at, entry, length, handle, members: members.clone(), changes };
            let added = self.context.propose_mutation(request.request, command).await?;
            self.context.parts.drafts.record_published([(handle, length, &*members)]);
            return self.file_reply(added);
        }
        let mut changes =
            attributes::parse_changes_of_replacement(request.changes, self.context.cluster_version()?)?;
        let (mut replace, mut condition) = (request.replace, attributes::parse_condition(request.condition));
        if request.inherits
            && request.condition.is_none()
            && let Some(id) = self.inherit_attributes(&at, members.len(), &mut changes).await?
        {
            (replace, condition) = (true, Condition { id, change: 0 });
        }
        let command = Command::Publish {
            at: at.clone(),
            replace,
            condition,
            length,
            handle,
            members: members.clone(),
            changes,
        };
        // An earlier attempt may have replaced a file, even if this one finds none.
        let published = if replace || request.inherits {
            self.end_leases_and_propose_unlink(request.request, &at, command).await?
        } else {
            self.context.propose_mutation(request.request, command).await?
        };
        self.context.parts.drafts.record_published([(handle, length, &*members)]);
        self.file_reply(published)
    }

    async fn publish_into(&self, request: Request<pb::PublishIntoRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        self.context.require_leadership()?;
        let handle =
            self.chunks.verified_handle_or_dummy(request.handle, &request.servers, &request.receipt)?;
        let members: Vec<ServerId> = request.servers.into_iter().map(ServerId::from_raw).collect();
        let (file, length) = (EntryId::from_raw(request.file), request.length);
        let command = Command::PublishInto { file, length, handle, members: members.clone() };
        let published = self.context.propose_mutation(request.request, command).await?;
        self.context.parts.drafts.record_published([(handle, length, &*members)]);
        self.file_reply(published)
    }
}

/// The deliberate bug of giving two files of a group each other's name, for `make bugs`.
fn mixed_up_if_bug(mut files: Vec<SmallFile>) -> Vec<SmallFile> {
    if let ([first, .., last], true) = (&mut files[..], gfs_proto::fault::has_bug("publish-all")) {
        std::mem::swap(&mut first.at, &mut last.at);
    }
    files
}

impl FileService {
    fn parse_small_file(&self, file: pb::PublishRequest) -> Result<SmallFile> {
        if file.replace || file.condition.is_some() {
            return Err(Error::bad_argument("a file that replaces another one can't be part of a batch"));
        }
        Ok(SmallFile {
            at: attributes::parse_address(file.target.as_ref())?,
            id: (file.entry != 0).then(|| EntryId::from_raw(file.entry)),
            length: file.length,
            handle: self.chunks.verified_handle_or_dummy(file.handle, &file.servers, &file.receipt)?,
            members: file.servers.into_iter().map(ServerId::from_raw).collect(),
            changes: attributes::parse_changes(file.changes)?,
        })
    }

    /// Checks that all live chunkservers are new enough to store drafts.
    fn check_servers_support_drafts(&self) -> Result<()> {
        let older = self.context.soft.with(|cluster, _, now| {
            let mut alive = cluster.servers.values().filter(|server| server.is_alive(now));
            alive.find(|server| server.release.is_empty()).map(|server| server.address.clone())
        });
        let Some(address) = older else { return Ok(()) };
        Err(Error::NotUpgraded {
            what: format!("the chunkserver {address} runs an older release: upgrade it first"),
        })
    }
}
