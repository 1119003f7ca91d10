//! Makes, lists and revokes share links.

use std::time::{Duration, SystemTime};

use gfs_types::access::expiry::to_system_time;
use gfs_types::access::{Fingerprint, LinkSecret, random_secret};
use gfs_types::pb;
use gfs_types::time::to_millis;

use crate::fs::{At, Cause, EntryId, Gfs, Result, impl_into_future, run_change, run_read};

/// A link with which anybody can read one file.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ShareLink {
    /// Names the link in lists and in the audit log. It gives no access.
    pub id: String,
    /// The path of the file, without symbolic links.
    pub path: String,
    /// The id of the file.
    pub file: EntryId,
    /// The user who has made the link. It works only while this user can read the file.
    pub user: String,
    /// The S3 key in whose name a gateway has made the link.
    pub key: Option<String>,
    /// When it was made.
    pub created: SystemTime,
    /// When it ends at the latest.
    pub expires: SystemTime,
    /// Why the link does not work at present.
    pub paused: Option<String>,
}

impl ShareLink {
    fn from_wire(
        pb::ShareLink { id, path, file, user, key, created_ms, expires_ms, paused }: pb::ShareLink,
    ) -> Self {
        let [key, paused] = [key, paused].map(|text| Some(text).filter(|text| !text.is_empty()));
        let [created, expires] = [created_ms, expires_ms].map(to_system_time);
        Self { id, path, file: EntryId::from_raw(file), user, key, created, expires, paused }
    }
}

/// A link that has just been made.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NewShareLink {
    /// The link as lists show it.
    pub link: ShareLink,
    /// What [`SharedFile::open`](super::SharedFile::open) needs. The cluster keeps only a hash of it.
    pub secret: LinkSecret,
}

/// [`Gfs::share`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Share {
    fs: Gfs,
    at: At,
    lifetime: Duration,
    key: String,
    expected: Option<EntryId>,
}

impl Share {
    setters! {
        /// Fails with [`NotFound`](crate::fs::ErrorKind::NotFound) if the path leads to another file than this one.
        pub fn id(self, file: EntryId) => self.expected = Some(file);
        /// For gateways: the link works only while this S3 key exists, and no policy of its bucket has a `Deny`.
        pub fn for_key(self, id: impl Into<String>) => self.key = id.into();
    }

    async fn run(self) -> Result<NewShareLink> {
        let file = self.fs.attributes(self.at.clone()).await?;
        let add = async {
            let secret = random_secret()?;
            let request = &pb::AddLinkRequest {
                secret_hash: Fingerprint::of(&secret).to_bytes(),
                file: self.expected.unwrap_or(file.id).raw(),
                directory: file.parent.filter(|_| !file.name.is_empty()).map_or(0, EntryId::raw),
                name: file.name.clone(),
                lifetime_ms: to_millis(self.lifetime),
                key: self.key.clone(),
            };
            let reply = self.fs.core().masters.ask_upgraded_leader(rpc!(sharing.add_link(request))).await?;
            let authority = reply.contact.unwrap_or_default().authorities.pop();
            let authority = authority.ok_or_else(|| Cause::internal("can't make the share link: the masters sent no fingerprint of the cluster's CA certificate"))?;
            let link = ShareLink::from_wire(reply.link.unwrap_or_default());
            Ok(NewShareLink { link, secret: LinkSecret::new(secret, Fingerprint::of(&authority)) })
        };
        run_change(&self.at.to_string(), add).await
    }
}
impl_into_future!(Share -> NewShareLink);

impl Gfs {
    /// Makes a link with which anybody can read the present content of a file, for at most 7 days. It ends for good when the
    /// file is written, or it or a directory above it is renamed or deleted, and with the token of this user.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound); `PermissionDenied` if the user can't read the file, its bucket has a
    /// public access block, or links are turned off; `Unsupported` below cluster version 22.
    pub fn share(&self, at: impl Into<At>, lifetime: Duration) -> Share {
        Share { fs: self.clone(), at: at.into(), lifetime, key: String::new(), expected: None }
    }

    /// The links at or below a path, by path and age. A user sees those that it has made, and those to its files.
    ///
    /// # Errors
    /// [`InvalidInput`](crate::fs::ErrorKind::InvalidInput) for a bad path; `Unsupported` if the masters are too old.
    pub async fn share_links(&self, path: &str) -> Result<Vec<ShareLink>> {
        let list = async {
            let mut links = Vec::new();
            let mut request = pb::ListLinksRequest { path: path.to_owned(), ..Default::default() };
            loop {
                let asked = &request;
                let page = self.core().masters.ask_upgraded_leader(rpc!(sharing.list_links(asked))).await?;
                links.extend(page.links.into_iter().map(ShareLink::from_wire));
                if page.next <= request.after {
                    links.sort_by(|one, other| (&one.path, one.created).cmp(&(&other.path, other.created)));
                    return Ok(links);
                }
                request.after = page.next;
            }
        };
        run_read(path, list).await
    }

    /// Ends one of the links that [`Gfs::share_links`] shows, for good.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound) if it has ended already.
    pub async fn revoke_share_link(&self, id: &str) -> Result<()> {
        let ask = rpc!(sharing.revoke_link(pb::RevokeLinkRequest { id: id.to_owned() }));
        run_change("", self.core().masters.ask_upgraded_leader(ask)).await.map(drop)
    }
}
