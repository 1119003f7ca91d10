//! Sets up a master's `Gate` (its access control), and fetches its first certificate if it has an invitation.

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::access::{self, Applicant, Gate, Invitation, InvitationSource, Role};
use gfs_proto::id::Uuid;
use gfs_proto::leader::MasterChannel;
use gfs_proto::retry::Backoff;
use gfs_proto::{Environment, Error, Result};

use crate::identity;
use crate::raft::{NodeConfig, StartMode};

/// How long a new master waits for its invitation and for the other masters, which may be starting, too.
const PATIENCE: Duration = Duration::from_secs(120);
const ASK_PATIENCE: Duration = Duration::from_secs(2);
/// How many times the masters may refuse an invitation from a file, and the pause before the file is read again.
const REFUSALS_MAX: u32 = 3;
const REREAD_PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn open_gate(
    config: &NodeConfig,
    start: &StartMode,
    environment: &Environment,
) -> Result<Arc<Gate>> {
    let is_new = !identity::has_started(&config.dir);
    let dirs = std::slice::from_ref(&config.dir);
    let StartMode::Join { masters, .. } = start else {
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
    let applicant = Applicant {
        role: Role::Master,
        uuid: Uuid::from_bytes([0; 16]),
        cluster: String::new(),
        masters: masters.clone(),
    };
    let enroll = async |invitation: Invitation| {
        if invitation.authorities.iter().any(|authority| gate.certified_by().contains(authority)) {
            return Ok(());
        }
        access::enroll(&gate, environment, &applicant, Some(&invitation), &invitation.authorities).await
    };
    if !is_new {
        // Try the invitation, as the cluster may have been closed, or its authority renewed, while this master was
        // down. If that fails, start anyway: the invitation may just be outdated.
        if let Ok(Some(invitation)) = source.load()
            && let Err(error) = enroll(invitation).await
        {
            tracing::warn!(%error, "starting without a new certificate: the invitation did not work");
        }
        return Ok(gate);
    }
    let mut backoff = Backoff::new(environment, PATIENCE);
    let mut has_warned = false;
    let mut refusals = 0;
    loop {
        let outcome = match (source.load()?, source) {
            (Some(invitation), _) => enroll(invitation).await,
            (None, InvitationSource::File(path)) if !gate.has_certificate() => {
                let masters = MasterChannel::new(environment, masters)?;
                masters.identify_cluster(ASK_PATIENCE).await.map(drop).map_err(|error| {
                    if matches!(error, Error::NotLoggedIn { .. }) {
                        let path = path.display();
                        Error::unavailable(format!(
                            "the cluster is closed: save the output of `gfs invite master` in {path}"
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
