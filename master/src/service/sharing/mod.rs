//! The service `Sharing`: share links (decision 0108), private directories, and what each user may read.
//!
//! May use: `admin`, `audit`, `chunk_tokens`, `context`, `messages`, `volumes`.

mod bucket_rules;
mod examine;
mod links;

use std::sync::Arc;

use gfs_proto::access::{PRIVATE_ATTRIBUTE, PRIVATE_ON};
use gfs_proto::{Error, pb};
use gfs_raft::ReadView;
use gfs_state::Command;
use gfs_state::admin::access;
use gfs_state::lookup::{path_walk, user_access};
use gfs_state::schema::codec::encode;
use gfs_state::schema::command::SHARING_LEVEL;
use tonic::{Request, Response};

#[cfg(any(test, fuzzing))]
pub(crate) use self::bucket_rules::fuzz_bucket_rules;
use crate::service::Answer;
use crate::service::audit::note_lookup;
use crate::service::chunk_tokens::ChunkAccess;
use crate::service::context::Context;
use crate::service::messages::attributes::parse_address;
use crate::service::volumes::updates::VolumeUpdater;

/// Users or links that one call examines. Each takes a walk to the root.
const PAGE_ROWS: usize = 500;

/// The service `Sharing`.
pub(crate) struct SharingService {
    context: Arc<Context>,
    chunks: Arc<ChunkAccess>,
    volumes: Arc<VolumeUpdater>,
}

impl SharingService {
    pub(super) fn new(context: Arc<Context>, chunks: Arc<ChunkAccess>, volumes: Arc<VolumeUpdater>) -> Self {
        Self { context, chunks, volumes }
    }
}

#[gfs_proto::boxed]
impl pb::sharing_server::Sharing for SharingService {
    async fn add_link(&self, request: Request<pb::AddLinkRequest>) -> Answer<pb::AddLinkReply> {
        Ok(Response::new(self.add_share_link(request.into_inner()).await?))
    }

    async fn list_links(&self, request: Request<pb::ListLinksRequest>) -> Answer<pb::ListLinksReply> {
        Ok(Response::new(self.list_share_links(request.into_inner()).await?))
    }

    async fn revoke_link(&self, request: Request<pb::RevokeLinkRequest>) -> Answer<pb::RevReply> {
        Ok(Response::new(pb::RevReply { rev: self.revoke_share_link(&request.get_ref().id).await? }))
    }

    async fn open_link(&self, _: Request<pb::OpenLinkRequest>) -> Answer<pb::OpenLinkReply> {
        Ok(Response::new(self.open_share_link().await?))
    }

    async fn bind_link(&self, request: Request<pb::BindLinkRequest>) -> Answer<pb::BindLinkReply> {
        let (link, _) = self.bind_to_own_file(request.into_inner()).await?;
        Ok(Response::new(pb::BindLinkReply { row: encode(&link).into() }))
    }

    async fn examine_links(
        &self,
        request: Request<pb::ExamineLinksRequest>,
    ) -> Answer<pb::ExamineLinksReply> {
        Ok(Response::new(pb::ExamineLinksReply { links: self.examine_own_files(request.get_ref()).await? }))
    }

    async fn set_private(&self, request: Request<pb::SetPrivateRequest>) -> Answer<pb::RevReply> {
        let pb::SetPrivateRequest { request, at, is_private } = request.into_inner();
        self.context.require_leader_at_version(SHARING_LEVEL).await?;
        let at = parse_address(at.as_ref())?;
        if !self.context.read_state(None, |view| path_walk::look_up(view, &at)).await?.0.is_directory() {
            return Err(Error::NotADirectory { path: at.to_string() }.into());
        }
        let (name, value) =
            (PRIVATE_ATTRIBUTE.to_owned(), Some(if is_private { PRIVATE_ON } else { b"off" }.to_vec()));
        let command = Command::SetExtended { at, name, value, must_be_new: false, must_exist: false };
        Ok(Response::new(pb::RevReply { rev: self.context.propose_mutation(request, command).await?.rev }))
    }

    async fn list_user_access(
        &self,
        request: Request<pb::ListUserAccessRequest>,
    ) -> Answer<pb::ListUserAccessReply> {
        let pb::ListUserAccessRequest { at, after, only } = request.into_inner();
        let at = parse_address(at.as_ref())?;
        note_lookup("list the readers of", || at.clone());
        let page = |view: &ReadView| {
            let entry = path_walk::look_up(view, &at)?;
            let users = match only.as_str() {
                "" => access::users(view, &after, PAGE_ROWS)?,
                name => Vec::from_iter(access::user(view, name)?.map(|row| row.user)),
            };
            let answers = users.into_iter().map(|user| {
                let user_access::UserAccess { may_read, may_enter, reason } =
                    user_access::of(view, &user, &entry)?;
                Ok(pb::UserAccess { user: Some(user.into()), may_read, may_enter, reason })
            });
            answers.collect::<Result<Vec<_>, _>>()
        };
        let (users, _) = self.context.read_state(None, page).await?;
        Ok(Response::new(pb::ListUserAccessReply { more: users.len() == PAGE_ROWS, users }))
    }
}
