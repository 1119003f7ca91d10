//! What the masters of a volume ask their root group before they start.

use std::time::Duration;

use gfs_proto::id::ClusterId;
use gfs_proto::leader::{Master, MasterChannel};
use gfs_proto::path::FilePath;
use gfs_proto::retry::Backoff;
use gfs_proto::text::shell_quote;
use gfs_proto::volume::{Group, Volume};
use gfs_proto::{Environment, Error, Result, pb};
use gfs_state::schema::codec::decode;
use gfs_state::schema::volumes::NewVolume;
use tonic::{Code, Status};

use crate::VolumeStart;

const LOG_TARGET: &str = "gfs_master::raft::new_volume";

/// How long the root group may take, for example to elect a leader.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a further master waits for its volume, whose first master may be starting, too.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// What the state of a restored group says about its volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoredVolume {
    pub path: FilePath,
    /// The masters of the root group, as the volume last knew them.
    pub root_masters: Vec<String>,
    pub(super) group: Group,
    pub(super) cluster: ClusterId,
    pub(super) root_cluster: ClusterId,
}

fn explain(status: Status) -> Error {
    if status.code() == Code::Unimplemented && status.details().is_empty() {
        return Error::NotUpgraded {
            what: "these masters run a release without volumes: upgrade them".to_owned(),
        };
    }
    status.into()
}

fn advise(error: Error) -> Error {
    if !matches!(error, Error::NotLoggedIn { .. }) {
        return error;
    }
    let what = "the cluster has keys: add --invited with the output of `gfs invite master`";
    Error::NotLoggedIn { what: what.to_owned() }
}

async fn add(
    masters: &[String],
    request: pb::AddVolumeRequest,
    environment: &Environment,
) -> Result<NewVolume> {
    let add = |master: Master| {
        let request = request.clone();
        async move { Ok(master.volumes().add(request).await.map_err(explain)?.into_inner()) }
    };
    let reply = MasterChannel::new(environment, masters)?.call(TIMEOUT, add).await.map_err(advise)?;
    decode(&reply.beginning).map_err(|error| {
        Error::internal(format!("can't read the answer from the cluster's main group of masters: {error}"))
    })
}

/// Lets the root group list a new volume and make its stub. A repeat with the same cluster id gets the same volume.
pub(super) async fn ask_for_new_volume(
    volume: &VolumeStart,
    cluster: ClusterId,
    address: &str,
    environment: &Environment,
) -> Result<NewVolume> {
    let request = pb::AddVolumeRequest {
        path: volume.path.to_string(),
        cluster: cluster.to_string(),
        address: address.to_owned(),
        ..Default::default()
    };
    add(&volume.root_masters, request, environment).await
}

/// Tells the root group where a restored volume's only master is.
#[gfs_proto::boxed]
pub async fn announce_address(
    volume: &RestoredVolume,
    root_masters: &[String],
    address: &str,
    environment: &Environment,
) -> Result<()> {
    let request = pb::AddVolumeRequest {
        path: volume.path.to_string(),
        cluster: volume.cluster.to_string(),
        address: address.to_owned(),
        number: volume.group.number(),
        root_cluster: volume.root_cluster.to_string(),
    };
    add(root_masters, request, environment).await.map(drop)
}

/// The addresses of a volume's masters, for one that wants to join them.
pub(super) async fn find_masters(volume: &VolumeStart, environment: &Environment) -> Result<Vec<String>> {
    let root = MasterChannel::new(environment, &volume.root_masters)?;
    let list = |master: Master| async move {
        Ok(master.volumes().list(pb::ListVolumesRequest {}).await.map_err(explain)?.into_inner())
    };
    let mut backoff = Backoff::new(environment, JOIN_TIMEOUT);
    let mut has_warned = false;
    loop {
        let listed = root.call(backoff.remaining(), list).await.map_err(advise)?.volumes;
        let mut volumes = listed.iter().filter_map(|listed| Volume::try_from(listed).ok());
        if let Some(found) = volumes.find(|found| found.path == volume.path && found.state.is_in_tree()) {
            return Ok(found.masters);
        }
        let error = Error::unavailable(format!(
            "the cluster has no volume {}: `gfs master create --volume {}` creates it",
            volume.path,
            shell_quote(volume.path.as_str())
        ));
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(target: LOG_TARGET, %error, "can't join yet");
        }
        backoff.pause(&error).await?;
    }
}
