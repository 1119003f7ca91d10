//! Links with which anybody can download one file. Each download logs in as the user who has made the link.

use std::sync::Arc;
use std::time::Instant;

use gfs_client::fs::Gfs;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::expiring::Expiring;
use super::guard::new_secret;
use super::site::PublicUrl;
use super::{Credentials, TRANSFERS_MAX};
use crate::context::{SharedFile, Sharing};
use crate::shell::Failure;

pub(super) struct ShareLink {
    pub(super) file: SharedFile,
    pub(super) credentials: Credentials,
    pub(super) transfers: Arc<Semaphore>,
}

/// Closes the connection of one download. Otherwise a popular link would fill the masters' table of sessions.
pub(super) struct CloseOnDrop(pub(super) Gfs);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        if let Ok(runtime) = Handle::try_current() {
            let fs = self.0.clone();
            runtime.spawn(async move { fs.close().await });
        }
    }
}

/// Makes the links of one session. They outlive it.
pub(super) struct Sharer {
    pub(super) links: Arc<Expiring<Arc<ShareLink>>>,
    pub(super) user: String,
    pub(super) credentials: Credentials,
    pub(super) url: PublicUrl,
}

impl Sharing for Sharer {
    fn share(&self, file: SharedFile) -> Result<String, Failure> {
        let (secret, ends) = (new_secret(), Instant::now() + file.lifetime);
        let transfers = Arc::new(Semaphore::new(TRANSFERS_MAX));
        let link = Arc::new(ShareLink { file, credentials: self.credentials.clone(), transfers });
        match self.links.insert(&secret, &self.user, ends, link) {
            true => Ok(format!("{}shared/{secret}", self.url)),
            false => {
                Err(Failure::new("The web UI has too many share links. Try again when some have expired."))
            }
        }
    }
}
