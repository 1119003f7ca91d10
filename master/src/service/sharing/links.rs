//! Makes, lists, revokes and opens share links. The root group has them all; a volume also has those to its files.

use std::time::Duration;

use gfs_proto::access::table::Method;
use gfs_proto::access::{Caller, Fingerprint, LINK_LIFETIME_MAX, LinkId, current_call};
use gfs_proto::id::EntryId;
use gfs_proto::leader::Master;
use gfs_proto::path::Name;
use gfs_proto::{Error, Result, pb};
use gfs_state::Command;
use gfs_state::admin::{access, share_links::find_way};
use gfs_state::lookup::share_links;
use gfs_state::schema::actor::Actor;
use gfs_state::schema::codec::decode;
use gfs_state::schema::command::SHARING_LEVEL;
use gfs_state::schema::share_links::ShareLink;

use super::examine::VOLUME_TIMEOUT;
use super::{PAGE_ROWS, SharingService};
use crate::service::admin::access::parse_hash;
use crate::service::audit::{note_link, note_lookup_by_id};
use crate::service::messages::convert::parse_path;

/// Each directory above the file costs a row, and one command may have to end all links.
const DEPTH_MAX: usize = 64;

fn to_wire(link: &ShareLink, paused: String) -> pb::ShareLink {
    pb::ShareLink {
        id: link.id().to_string(),
        path: link.path.to_string(),
        file: link.file.raw(),
        user: link.user.clone(),
        key: link.key.clone(),
        created_ms: link.created_at.raw(),
        expires_ms: link.expires_at.raw(),
        paused,
    }
}

/// The caller's name if it sees only its own links, and those to its files.
fn limited_viewer() -> Option<String> {
    let Caller::User(user) = current_call().caller else { return None };
    Actor::of(&user).map(|_| user.name.clone())
}

/// The holder of a link learns no reason.
fn link_is_gone() -> Error {
    Error::NotFound { what: "the file of this share link".to_owned() }
}

impl SharingService {
    pub(super) async fn add_share_link(&self, wanted: pb::AddLinkRequest) -> Result<pb::AddLinkReply> {
        self.context.require_leader_at_version(SHARING_LEVEL).await?;
        let settings = self.context.require_keys(Method::SharingAddLink).await?;
        let Caller::User(user) = current_call().caller else {
            return Err(Error::NotLoggedIn {
                what: "log in to make a share link: run `gfs login`".to_owned(),
            });
        };
        if !wanted.key.is_empty() && (limited_viewer().is_some() || Name::parse(&wanted.key).is_err()) {
            return Err(Error::Denied {
                what: "can't make a share link on behalf of an S3 access key: either the caller is not a gateway, or the key's name is invalid".to_owned(),
            });
        }
        if !(Duration::from_secs(1)..=LINK_LIFETIME_MAX).contains(&Duration::from_millis(wanted.lifetime_ms))
        {
            return Err(Error::bad_argument("a share link must be valid for 1 second to 7 days"));
        }
        let volume = self.channel_for(wanted.file)?;
        let request = pb::BindLinkRequest { link: Some(wanted), user: user.name.clone(), token: user.id };
        let (link, rev) = if let Some(volume) = volume {
            let request = &request;
            let ask = |master: Master| async move { Ok(master.sharing().bind_link(request.clone()).await?) };
            let link =
                decode(&volume.call(VOLUME_TIMEOUT, ask).await?.into_inner().row).map_err(Error::internal)?;
            self.store_link(link, user.id).await?
        } else {
            self.bind_to_own_file(request).await?
        };
        let contact = Some(self.context.access.contact(Some(&settings)));
        Ok(pb::AddLinkReply { link: Some(to_wire(&link, String::new())), contact, rev })
    }

    pub(super) async fn bind_to_own_file(&self, request: pb::BindLinkRequest) -> Result<(ShareLink, u64)> {
        self.context.require_leader_at_version(SHARING_LEVEL).await?;
        self.context.catch_up_with_leader().await?;
        let (wanted, created_at) = (request.link.unwrap_or_default(), self.context.wall());
        let file = EntryId::from_raw(wanted.file);
        note_lookup_by_id("share", file);
        let way = {
            let view = self.context.view();
            let user = access::user(&view, &request.user)?.filter(|row| row.user.id == request.token);
            let user =
                user.ok_or_else(|| Error::unavailable("can't make the share link: the token in the request is not this user's current token"))?.user;
            let name =
                (wanted.directory != 0).then(|| (EntryId::from_raw(wanted.directory), wanted.name.as_str()));
            find_way(&view, &user, file, name)?
        };
        if way.directories.len() > DEPTH_MAX {
            return Err(Error::bad_argument(format!(
                "the path of a shared file can have at most {DEPTH_MAX} components: copy the file to a shorter path"
            )));
        }
        let link = ShareLink {
            secret: parse_hash(&wanted.secret_hash)?,
            user: request.user,
            key: wanted.key,
            file,
            path: way.path,
            directories: way.directories,
            created_at,
            expires_at: created_at.plus(Duration::from_millis(wanted.lifetime_ms)),
        };
        self.store_link(link, request.token).await
    }

    async fn store_link(&self, link: ShareLink, token: u64) -> Result<(ShareLink, u64)> {
        if self.context.group()?.is_root()
            && let Some(reason) = self.reason_to_pause(&link)?
        {
            return Err(Error::Denied { what: format!("{} can't be shared, because {reason}", link.path) });
        }
        let rev = self.context.commit(Command::AddShareLink { link: link.clone(), token }).await?.rev;
        Ok((link, rev))
    }

    /// Those of these links that have not ended, and that the caller may see and revoke, each with its reason to pause.
    async fn callers_links(&self, links: Vec<ShareLink>) -> Vec<(ShareLink, String)> {
        let viewer = limited_viewer();
        let question =
            pb::ExamineLinksRequest { viewer: viewer.clone().unwrap_or_default(), ..Default::default() };
        let answers = self.examine(&links, &question).await;
        let silent =
            |error| pb::ExaminedLink { exists: true, paused: format!("{error}"), ..Default::default() };
        let visible = links.into_iter().zip(answers).filter_map(|(link, found)| {
            let found = found.unwrap_or_else(silent);
            let may_see = found.is_viewers_file || viewer.as_ref().is_none_or(|viewer| *viewer == link.user);
            (found.exists && may_see).then_some((link, found.paused))
        });
        visible.collect()
    }

    pub(super) async fn list_share_links(&self, request: pb::ListLinksRequest) -> Result<pb::ListLinksReply> {
        let (below, after) = (parse_path(&request.path)?, Fingerprint::from_slice(&request.after));
        let (mut links, _) =
            self.context.read_state(None, |view| share_links::page(view, after, PAGE_ROWS)).await?;
        let next = links.last().filter(|_| links.len() == PAGE_ROWS).map(|last| last.secret.to_bytes());
        links.retain(|link| link.path.is_within(&below));
        let links = self.callers_links(links).await.into_iter().map(|(link, paused)| to_wire(&link, paused));
        Ok(pb::ListLinksReply { links: links.collect(), next: next.unwrap_or_default() })
    }

    pub(super) async fn revoke_share_link(&self, id: &str) -> Result<u64> {
        let id = LinkId::parse(id)?;
        self.context.require_leadership()?;
        let (links, _) =
            self.context.read_state(None, |view| share_links::with_id(view, id, PAGE_ROWS)).await?;
        let mut rev = None;
        for (link, _) in self.callers_links(links).await {
            note_link("revoke", &link, true);
            rev = Some(self.context.commit(Command::EndShareLink { secret: link.secret }).await?.rev);
        }
        rev.ok_or_else(|| Error::NotFound { what: format!("share link {id}") })
    }

    async fn find_callers_link(&self, secret: Fingerprint) -> Result<ShareLink> {
        let (link, _) = self.context.read_state(None, |view| share_links::find(view, secret)).await?;
        link.ok_or_else(link_is_gone)
    }

    async fn check_link_works(
        &self,
        link: &ShareLink,
        locate: Option<pb::LocateRequest>,
    ) -> Result<pb::ExaminedLink> {
        let question = pb::ExamineLinksRequest { locate, ..Default::default() };
        let found = self.examine(std::slice::from_ref(link), &question).await.pop().transpose()?;
        found.filter(|found| found.exists && found.paused.is_empty()).ok_or_else(link_is_gone)
    }

    pub(super) async fn open_share_link(&self) -> Result<pb::OpenLinkReply> {
        let Caller::Link(secret) = current_call().caller else { return Err(link_is_gone()) };
        let link = self.find_callers_link(secret).await?;
        note_link("open", &link, false);
        let pb::ExaminedLink { length, modified_ns, .. } = self.check_link_works(&link, None).await?;
        let name = link.path.names().last().unwrap_or_default().to_owned();
        Ok(pb::OpenLinkReply { id: link.id().to_string(), file: link.file.raw(), name, length, modified_ns })
    }

    /// Locates the chunks of the link's file, whichever file the request names.
    pub(crate) async fn locate_shared_file(
        &self,
        secret: Fingerprint,
        request: pb::LocateRequest,
    ) -> Result<pb::LocateReply> {
        let link = self.find_callers_link(secret).await?;
        self.check_link_works(&link, Some(request)).await?.located.ok_or_else(link_is_gone)
    }
}
