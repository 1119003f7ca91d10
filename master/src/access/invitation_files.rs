//! Keeps valid invitations in files, so that servers installed from packages or in containers can join unattended.

use std::path::{Path, PathBuf};
use std::time::Duration;

use gfs_proto::access::{Fingerprint, Invitation};
use gfs_proto::files::replace_private_file;
use gfs_proto::leader::{Master, MasterChannel};
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result, pb};
use gfs_state::admin::access::{self, INVITATION_LIFETIME};

use super::Access;

/// Age at which the invitations are rewritten, so that one in a file is always valid for at least 18 more hours.
const RENEW_AFTER: Duration = Duration::from_secs(6 * 3600);
const _: () = assert!(RENEW_AFTER.as_millis() < INVITATION_LIFETIME.as_millis());
const CHECK_PERIOD: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a failure to write the invitations, so that the warning does not flood the log.
const PAUSE: Duration = Duration::from_secs(10);

/// The invitations in the files.
struct Written {
    contact: pb::ClusterContact,
    at: Moment,
    secrets: Vec<Fingerprint>,
}

impl Access {
    /// Keeps valid invitations in the files at `path`; never returns. Writes new ones when they are old or have been
    /// ended, and when masters or CAs have changed.
    pub(crate) async fn keep_invitations(&self, path: &Path) {
        let mut written: Option<Written> = None;
        loop {
            let settings = self.settings().ok().flatten().filter(|settings| !settings.is_temporary());
            let contact = self.contact(settings.as_deref());
            let now = self.environment.clock.moment();
            let is_fresh = written.as_ref().is_some_and(|written| {
                written.contact == contact
                    && now.since(written.at) < RENEW_AFTER
                    && self.are_valid(&written.secrets)
            });
            if settings.is_some() && self.gate.has_certificate() && !is_fresh {
                match self.write_invitations(path, &contact.masters).await {
                    Ok(secrets) => written = Some(Written { contact, at: now, secrets }),
                    Err(error) => {
                        tracing::warn!(path = %path.display(), %error, "could not write the invitations");
                        tokio::time::sleep(PAUSE).await;
                    }
                }
            }
            tokio::time::sleep_until(gfs_proto::task::end_of_period(CHECK_PERIOD)).await;
        }
    }

    fn are_valid(&self, secrets: &[Fingerprint]) -> bool {
        let view = self.node.view();
        !secrets.iter().any(|secret| matches!(access::invitation(&view, *secret), Ok(None)))
    }

    /// Returns the hashes of the new invitations, as soon as this master's state has them.
    async fn write_invitations(&self, path: &Path, masters: &[String]) -> Result<Vec<Fingerprint>> {
        let mut secrets = Vec::new();
        let masters = MasterChannel::new(&self.environment, masters)?;
        for (master, path) in [(true, with_suffix(path, ".master")), (false, path.to_owned())] {
            let invitation = Invitation::generate_automatic()?;
            secrets.push(invitation.hash());
            let request = pb::InviteRequest { master, secret_hash: invitation.hash().to_bytes() };
            let invite = |master: Master| {
                let request = request.clone();
                async move { Ok(master.access().invite(request).await?.into_inner()) }
            };
            let contact = masters.call(TIMEOUT, invite).await?.contact.unwrap_or_default();
            let text = invitation.with_contact(&contact).to_text();
            self.environment
                .workers
                .run(move || replace_private_file(&path, format!("{text}\n").as_bytes(), None))
                .await?
                .map_err(Error::unavailable)?;
        }
        self.node.read_index().await?;
        Ok(secrets)
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
