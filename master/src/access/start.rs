//! Sets up a master's `Gate` (its access control), and fetches a certificate with an invitation: its first one, or
//! one of a CA that it has missed.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::access::{self, Applicant, Gate, Invitation, InvitationSource, Role};
use gfs_proto::id::Uuid;
use gfs_proto::leader::MasterChannel;
use gfs_proto::retry::Backoff;
use gfs_proto::{Environment, Error, Result};
use gfs_raft::{NodeConfig, StartMode, identity};
use gfs_state::lookup::volumes::own_volume;

use super::Access;

/// How long a new master waits for its invitation and for the other masters, which may be starting, too.
const TIMEOUT: Duration = Duration::from_secs(120);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// How many times the masters may refuse an invitation from a file, and the pause before the file is read again.
const REFUSALS_MAX: u32 = 3;
const REREAD_PAUSE: Duration = Duration::from_secs(1);
/// How often a master checks whether the others accept it, and how often it warns if they don't.
const CHECK_PERIOD: Duration = Duration::from_secs(2);
const REMINDER: Duration = Duration::from_secs(30);

impl Access {
    /// Notices if this master has missed a CA rotation, and then fetches a certificate with the invitation
    /// from `source`. Never returns. The network of `plain` shows no certificate.
    pub(crate) async fn keep_accepted(&self, source: &InvitationSource, plain: &Environment) {
        let mut warned_at = None;
        loop {
            tokio::time::sleep(CHECK_PERIOD).await;
            if !self.gate.has_certificate() || self.node.read_index().await.is_ok() {
                continue;
            }
            let Some(master) = self.find_master_of_another_ca(plain).await else { continue };
            let now = self.environment.clock.moment();
            if let Err(error) = self.enroll_again(source, plain).await
                && warned_at.is_none_or(|at| now.since(at) >= REMINDER)
            {
                warned_at = Some(now);
                tracing::warn!(
                    master,
                    %error,
                    "another master has another CA: if this one has missed a CA rotation, save a new invitation \
                     (`gfs invite master`) in the file that its --invited flag names"
                );
            }
        }
    }

    async fn find_master_of_another_ca(&self, plain: &Environment) -> Option<String> {
        let net = self.gate.net_for_the_log(plain.net.clone());
        for member in self.node.membership().into_iter().filter(|member| member.id != self.node.id()) {
            if net
                .connect(&member.address)
                .await
                .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
            {
                return Some(member.address);
            }
        }
        None
    }

    async fn enroll_again(&self, source: &InvitationSource, plain: &Environment) -> Result<()> {
        let invitation = source.load()?.filter(|invitation| is_of_another_ca(invitation, &self.gate));
        let invitation = invitation
            .ok_or_else(|| Error::bad_argument("the cluster has a new certificate authority (CA), and this master has no invitation from the new CA: save the output of `gfs invite master` in the file that --invited names"))?;
        let root = own_volume(&self.node.view())?.map_or(self.node.cluster(), |own| own.root_cluster);
        let applicant = Applicant { cluster: root.to_string(), ..new_master(&[]) };
        access::enroll(&self.gate, plain, &applicant, Some(&invitation), &invitation.authorities).await
    }
}

fn is_of_another_ca(invitation: &Invitation, gate: &Gate) -> bool {
    !invitation.authorities.iter().any(|authority| gate.certified_by().contains(authority))
}

fn new_master(masters: &[String]) -> Applicant {
    Applicant {
        role: Role::Master,
        uuid: Uuid::from_bytes([0; 16]),
        cluster: String::new(),
        masters: masters.to_vec(),
    }
}

/// Fetches the root group's certificate and policy for the master of a restored volume, if there is an invitation. So a
/// backup from the time when the cluster was unsecured gives a secured volume.
pub(crate) async fn enroll_restored_master(
    dir: &Path,
    root_masters: &[String],
    source: &InvitationSource,
    environment: &Environment,
) -> Result<Arc<Gate>> {
    let gate = Gate::open(&[dir.to_owned()], environment)?;
    if let Some(invitation) = source.load()? {
        let applicant = new_master(root_masters);
        access::enroll(&gate, environment, &applicant, Some(&invitation), &invitation.authorities).await?;
    }
    Ok(gate)
}

pub(crate) async fn open_gate(
    config: &NodeConfig,
    start: &StartMode,
    environment: &Environment,
) -> Result<Arc<Gate>> {
    let is_new = !identity::read_started_flag(&config.dir)?;
    let dirs = std::slice::from_ref(&config.dir);
    let Some(masters) = start.masters_to_enroll_at() else {
        if is_new {
            access::forget_credentials(&config.dir)
                .map_err(|error| identity::directory_error(&config.dir, error))?;
        }
        return Gate::open(dirs, environment);
    };
    let gate = Gate::open(dirs, environment)?;
    let source = &config.access.invitation;
    if is_new && *source != InvitationSource::None {
        std::fs::create_dir_all(&config.dir)
            .map_err(|error| identity::directory_error(&config.dir, error))?;
    }
    let applicant = new_master(masters);
    let enroll = async |invitation: Invitation| {
        if !is_of_another_ca(&invitation, &gate) {
            return Ok(());
        }
        access::enroll(&gate, environment, &applicant, Some(&invitation), &invitation.authorities).await
    };
    if !is_new {
        // Try the invitation, as the cluster may have been secured, or its CA rotated, while this master was
        // down. If that fails, start anyway: the invitation may just be outdated.
        if let Ok(Some(invitation)) = source.load()
            && let Err(error) = enroll(invitation).await
        {
            tracing::warn!(%error, "starting without a new certificate: the invitation did not work");
        }
        return Ok(gate);
    }
    let mut backoff = Backoff::new(environment, TIMEOUT);
    let mut has_warned = false;
    let mut refusals = 0;
    loop {
        let outcome = match (source.load()?, source) {
            (Some(invitation), _) => enroll(invitation).await,
            (None, InvitationSource::File(path)) if !gate.has_certificate() => {
                let masters = MasterChannel::new(environment, masters)?;
                masters.identify_cluster(ASK_TIMEOUT).await.map(drop).map_err(|error| {
                    if matches!(error, Error::NotLoggedIn { .. }) {
                        let path = path.display();
                        Error::unavailable(format!(
                            "the cluster is secured, so this master needs an invitation: save the output of `gfs invite master` in {path}"
                        ))
                    } else {
                        error
                    }
                })
            }
            (None, _) => Ok(()),
        };
        match outcome {
            Ok(()) => return Ok(gate),
            // After a restore from a backup, the invitation file is outdated until the first master rewrites it.
            Err(Error::NotLoggedIn { what })
                if matches!(source, InvitationSource::File(_)) && refusals < REFUSALS_MAX =>
            {
                tracing::debug!(what, "reading the invitation again");
                refusals += 1;
                tokio::time::sleep(REREAD_PAUSE).await;
            }
            Err(error @ (Error::Unavailable { .. } | Error::DeadlineExceeded { .. })) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(%error, "can't join yet");
                }
                backoff.pause(&error).await?;
            }
            Err(error) => return Err(error),
        }
    }
}
