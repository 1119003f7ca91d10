//! Renews this server's certificates, and stores the access policy that the leader sends (docs/run/security.md).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gfs_proto::access::{
    self, Applicant, Authenticator, ChunkTokenCheck, Fingerprint, Gate, InvitationSource, Mode, Role,
};
use gfs_proto::time::Moment;
use gfs_proto::trace::SpanStore;
use gfs_proto::{Environment, Error, Result, pb};

use crate::masters::registration::RegistrationStatus;
use crate::state::groups::{Groups, StoredVolume};
use crate::state::server::Chunkserver;

const PERIOD: Duration = Duration::from_secs(1);
/// Minimum time between two renewals of expiring certificates. Without it, a machine with a wrong clock would
/// renew all the time, because even a new certificate looks due for renewal.
const RENEW_PAUSE: Duration = Duration::from_secs(600);
/// Pause after the masters have refused this server's key or invitation, so that retries don't flood their audit
/// log.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);
/// A refusal counts only if the leader has not answered for this long: a single master may lack the newest CA.
const ACCEPTED_FOR: Duration = Duration::from_secs(2);
/// How often a failure is logged.
const REMINDER: Duration = Duration::from_secs(30);

impl Authenticator for Chunkserver {
    fn gate(&self) -> &Gate {
        &self.gate
    }
    fn span_store(&self) -> Option<&Arc<SpanStore>> {
        Some(&self.span_store)
    }
}

/// Tells the keeper that a master has refused this server's certificate in a heartbeat.
pub(crate) fn note_refused_certificate(server: &Chunkserver) {
    let inbox = &server.policy_inbox;
    if inbox.accepted_at.lock().is_none_or(|at| server.now().since(at) >= ACCEPTED_FOR) {
        inbox.is_refused.store(true, Ordering::Relaxed);
    }
}

/// Applies the access settings in the answer of the root group's leader: the key for checking chunk access tokens,
/// and any new policy.
pub(crate) fn take_access_update(server: &Chunkserver, update: pb::AccessUpdate, masters: &[String]) {
    *server.policy_inbox.accepted_at.lock() = Some(server.now());
    match update.pass_key[..].try_into() {
        Ok(key) => {
            server.gate.set_pass_check(ChunkTokenCheck { key, oldest_epoch: update.oldest_pass_epoch })
        }
        Err(_) => reconnect_to_show_certificate(server, &update),
    }
    if let Some(policy) = update.policy {
        *server.policy_inbox.latest.lock() = Some((policy, masters.to_vec()));
        server.policy_inbox.arrived.notify_one();
    }
}

/// A leader sends no key for chunk access tokens if it has not seen this server's certificate: reconnect with TLS.
fn reconnect_to_show_certificate(server: &Chunkserver, without_key: &pb::AccessUpdate) {
    if server.gate.has_certificate() && without_key.policy.is_none() {
        server.gate.end_plain_connections();
    }
}

impl Groups {
    /// Notes whether a volume's leader has newer access settings than this server. Takes none of them.
    pub(crate) fn compare_access(&self, volume: &StoredVolume, update: Option<&pb::AccessUpdate>) {
        // Guard policy_of_volume: a volume that lags could reopen this server, or revive a revoked key.
        let gate = &self.root.gate;
        let is_newer = update.is_some_and(|update| {
            update.policy.as_ref().is_some_and(|policy| policy.serial > gate.policy().serial)
                || gate.pass_check().is_some_and(|check| update.oldest_pass_epoch > check.oldest_epoch)
        });
        volume.has_newer_access.store(is_newer, Ordering::Relaxed);
        if let Some(update) = update.filter(|update| update.pass_key.is_empty()) {
            reconnect_to_show_certificate(&self.root, update);
        }
    }

    /// Fails if the server must stay silent towards a volume until the root group answers. The volume then counts the
    /// server as down, and uses others.
    pub(crate) fn check_access_is_current(&self, volume: &StoredVolume) -> Result<()> {
        let root = &self.root;
        if root.is_validated() {
            return Ok(());
        }
        // Guard volume_outlives_revocation: a server that only a volume reaches would honour old chunk access tokens
        // for ever.
        if volume.has_newer_access.load(Ordering::Relaxed) {
            return Err(Error::unavailable(
                "can't fetch the cluster's changed security settings, because the cluster's main group of masters does not answer",
            ));
        }
        if root.gate.mode() == Mode::Closed && root.gate.pass_check().is_none() {
            return Err(Error::unavailable(
                "can't fetch the key that verifies clients' chunk access tokens, because the cluster's main group of masters does not answer",
            ));
        }
        Ok(())
    }
}

pub(crate) struct CredentialKeeper {
    pub(crate) server: Arc<Chunkserver>,
    /// The network for getting the first certificate. Unlike `server.environment`, it shows masters no certificate.
    pub(crate) environment: Environment,
    pub(crate) masters: Vec<String>,
    pub(crate) invitation: InvitationSource,
    pub(crate) registration: Arc<RegistrationStatus>,
}

/// If the server has an invitation but no certificate yet, makes it refuse unauthenticated callers from the start.
pub(crate) async fn close_until_enrolled(gate: &Gate, invitation: &InvitationSource) -> Result<()> {
    if gate.has_certificate() {
        // Write the credentials to every data directory again, because a disk may have been added.
        return gate.save().await.or(Ok(()));
    }
    if invitation.load()?.is_some() {
        gate.close_until_certified();
    }
    Ok(())
}

impl CredentialKeeper {
    /// Gets and renews the server's certificates, and stores new access policies. Never returns.
    pub(crate) async fn keep_credentials(mut self) {
        let inbox = &self.server.clone().policy_inbox;
        // Renew at each start: that also shows whether the masters still accept this server.
        let mut renewed_at = None;
        let mut warned_at = None;
        loop {
            let mut offered = None;
            if let Some((policy, masters)) = inbox.latest.lock().take() {
                self.masters = if masters.is_empty() { self.masters } else { masters };
                offered = Some(policy);
            }
            let now = self.server.now();
            // After a refused heartbeat, try a renewal. If that is refused too, the invitation is read.
            let is_refused = inbox.is_refused.swap(false, Ordering::Relaxed);
            let is_due = renewed_at.is_none_or(|at| {
                let expires = || self.server.gate.needs_new_certificates(self.environment.clock.wall());
                (is_refused && now.since(at) >= REFUSED_PAUSE) || (now.since(at) >= RENEW_PAUSE && expires())
            });
            match self.update_credentials(offered, is_due, renewed_at).await {
                Ok(()) if is_due => renewed_at = Some(now),
                Ok(()) => {}
                // Stop the server if the masters refuse an invitation that was given as a value. Retrying helps
                // only with an invitation file, which the operator can correct meanwhile.
                Err(Error::NotLoggedIn { what })
                    if matches!(self.invitation, InvitationSource::Given(_))
                        && !self.server.gate.has_certificate() =>
                {
                    self.registration.record_answer(&Err(Error::BadArgument { what }), "", now);
                }
                Err(error) => {
                    if warned_at.is_none_or(|at| now.since(at) >= REMINDER) {
                        tracing::warn!(%error, "could not fetch a certificate");
                        warned_at = Some(now);
                    }
                    let is_refused = matches!(error, Error::NotLoggedIn { .. });
                    tokio::time::sleep(if is_refused { REFUSED_PAUSE } else { PERIOD }).await;
                    continue;
                }
            }
            tokio::time::timeout(PERIOD, inbox.arrived.notified()).await.ok();
        }
    }

    async fn update_credentials(
        &self,
        offered: Option<pb::AccessPolicy>,
        is_renewal_due: bool,
        renewed_at: Option<Moment>,
    ) -> Result<()> {
        let gate = &self.server.gate;
        let applicant = Applicant {
            role: Role::Chunkserver,
            uuid: self.server.store.identity().uuid,
            cluster: self.server.identity().map(|(cluster, _)| cluster.to_string()).unwrap_or_default(),
            masters: self.masters.clone(),
        };
        let is_certified_by =
            |authorities: &[Fingerprint]| gate.certified_by().iter().any(|own| authorities.contains(own));
        let mut outcome = Ok(());
        if let Some(policy) = offered {
            let authorities: Vec<_> = Fingerprint::from_wire(&policy.authorities);
            outcome = if is_certified_by(&authorities) {
                gate.set_policy(policy).await
            } else {
                access::enroll(gate, &self.environment, &applicant, None, &authorities).await
            };
        }
        if gate.has_certificate() && (is_renewal_due || gate.certified_by() != gate.policy().authorities) {
            outcome = access::renew(gate, &self.server.environment, &applicant).await.and(outcome);
        }
        let is_refused = matches!(outcome, Err(Error::NotLoggedIn { .. }));
        if (is_refused || !gate.has_certificate())
            && let Some(invitation) = self.invitation.load()?
            // A master refills its `--invite-file` right after a revocation. That must not undo the revocation of a
            // server that was running.
            && !(invitation.is_automatic() && renewed_at.is_some() && is_certified_by(&invitation.authorities))
        {
            return access::enroll(
                gate,
                &self.environment,
                &applicant,
                Some(&invitation),
                &invitation.authorities,
            )
            .await;
        }
        outcome
    }
}
