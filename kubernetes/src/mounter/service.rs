//! The mounter's volumes, and the calls with which the driver adds and removes them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::process::Ended;
use super::volume::{NOT_FOUND, Volume};
use crate::error::{Error, Result};
use crate::node::directories::{Directories, volumes_in};
use crate::node::messages::mounter::{
    Mount, StartRequest, StartResponse, StopRequest, StopResponse, mounter_server,
};
use crate::node::volume_id::VolumeId;

/// How long a call waits. The kubelet gives up after two minutes, and would not show the reason then.
const TIMEOUT: Duration = Duration::from_secs(100);
/// How often a waiting call looks at its volume.
const POLL: Duration = Duration::from_millis(50);

/// A waiting call keeps its volume after the mounter has forgotten it.
type SharedVolume = Arc<Mutex<Volume>>;

#[derive(Debug)]
struct State {
    volumes: BTreeMap<VolumeId, SharedVolume>,
    is_ending: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Mounter {
    pub(super) directories: Directories,
    state: Arc<Mutex<State>>,
}

/// What the metrics show of a volume.
#[derive(Debug)]
pub(super) struct Staged {
    pub(super) volume: VolumeId,
    pub(super) point: PathBuf,
    pub(super) crashes: u64,
}

impl Mounter {
    /// Takes over the volumes of the node's former mounter.
    pub(super) fn resume(directories: Directories) -> Result<Self> {
        let left = volumes_in(&directories.mounted())
            .map_err(Error::io("list the volumes of this node's previous mounter"))?;
        let resume =
            |id: VolumeId| (id.clone(), Arc::new(Mutex::new(Volume::resume(id, directories.clone()))));
        let state = State { volumes: left.into_iter().map(resume).collect(), is_ending: false };
        Ok(Self { directories, state: Arc::new(Mutex::new(state)) })
    }

    /// Takes a step for each volume. Returns false when the mounter is ending and all mounts have ended.
    pub(super) fn tick(&self) -> bool {
        let State { volumes, is_ending } = &mut *self.state.lock();
        volumes.retain(|id, volume| {
            let mut volume = volume.lock();
            if let Err(error) = volume.tick(*is_ending) {
                tracing::warn!(volume = %id, %error, "can't change the mounter's files on the node");
            }
            !volume.is_forgotten
        });
        !*is_ending || volumes.values().any(|volume| volume.lock().has_process())
    }

    pub(super) fn end(&self) {
        self.state.lock().is_ending = true;
    }

    /// If there is no volume, refuses all further ones and returns true.
    pub(super) fn end_if_idle(&self) -> bool {
        let mut state = self.state.lock();
        state.is_ending |= state.volumes.is_empty();
        state.volumes.is_empty()
    }

    pub(super) fn staged(&self) -> Vec<Staged> {
        let describe = |(id, volume): (&VolumeId, &SharedVolume)| {
            let volume = volume.lock();
            let point = PathBuf::from(&volume.mount.point);
            volume.is_wanted.then(|| Staged { volume: id.clone(), point, crashes: volume.crashes })
        };
        self.state.lock().volumes.iter().filter_map(describe).collect()
    }

    fn want(&self, id: &VolumeId, mount: Mount, token: &str) -> Result<SharedVolume, Status> {
        let mut state = self.state.lock();
        if state.is_ending {
            return Err(Status::unavailable("this node's gfs mounter pod is being replaced: wait a moment"));
        }
        let new = || Arc::new(Mutex::new(Volume::new(id.clone(), self.directories.clone())));
        let shared = state.volumes.entry(id.clone()).or_insert_with(new);
        let mut volume = shared.lock();
        if volume.is_wanted
            && (volume.mount.directory != mount.directory || volume.mount.point != mount.point)
        {
            return Err(Status::already_exists(format!(
                "this node has already mounted another volume, {}, with the same volumeHandle, {id}: give each PersistentVolume a volumeHandle of its own",
                volume.mount.directory
            )));
        }
        volume
            .want(mount, token)
            .map_err(|error| Status::unavailable(format!("can't record the volume on the node: {error}")))?;
        Ok(shared.clone())
    }

    fn release(&self, id: &VolumeId) -> Result<Option<SharedVolume>, Status> {
        let state = self.state.lock();
        let Some(volume) = state.volumes.get(id) else { return Ok(None) };
        let released = volume.lock().release();
        released.map_err(|error| {
            Status::unavailable(format!("can't record the volume's removal on the node: {error}"))
        })?;
        Ok(Some(volume.clone()))
    }
}

/// Waits until `outcome` has a result. Otherwise the error says `delay`, and why the last mount has failed.
async fn wait_for(
    volume: &SharedVolume,
    delay: &str,
    outcome: fn(&Volume) -> Option<Result<(), Status>>,
) -> Result<(), Status> {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        let result = outcome(&volume.lock());
        if let Some(result) = result {
            return result;
        }
        tokio::time::sleep(POLL).await;
    }
    let failure = volume.lock().failure.as_ref().map(|ended| ended.reason.clone());
    Err(Status::unavailable(format!(
        "{delay}: {}",
        failure.as_deref().unwrap_or("read the log of the gfs mounter pod on this node")
    )))
}

fn error_of_mount(directory: &str, failure: Option<&Ended>) -> Status {
    let reason = failure.map_or("it was unstaged meanwhile", |ended| ended.reason.as_str());
    let text = format!("can't mount {directory}: {reason}");
    match failure.is_some_and(|ended| ended.code == Some(NOT_FOUND)) {
        true => Status::not_found(text),
        false => Status::failed_precondition(text),
    }
}

#[tonic::async_trait]
impl mounter_server::Mounter for Mounter {
    async fn start(&self, request: Request<StartRequest>) -> Result<Response<StartResponse>, Status> {
        let StartRequest { volume, mount, token } = request.into_inner();
        let volume = self.want(&VolumeId::parse(&volume)?, mount.unwrap_or_default(), &token)?;
        let outcome = |volume: &Volume| match volume.is_wanted {
            true => volume.is_serving().then_some(Ok(())),
            false => Some(Err(error_of_mount(&volume.mount.directory, volume.failure.as_ref()))),
        };
        wait_for(&volume, "the volume is not mounted yet", outcome).await?;
        Ok(Response::new(StartResponse {}))
    }

    async fn stop(&self, request: Request<StopRequest>) -> Result<Response<StopResponse>, Status> {
        if let Some(volume) = self.release(&VolumeId::parse(&request.get_ref().volume)?)? {
            wait_for(&volume, "the volume's changes are not saved yet", |volume| {
                volume.is_forgotten.then_some(Ok(()))
            })
            .await?;
        }
        Ok(Response::new(StopResponse {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mounter_in(node: &tempfile::TempDir) -> Mounter {
        let (kubelet_directory, run_directory) = (node.path().join("kubelet"), node.path().join("run"));
        Mounter::resume(Directories { driver: "d".to_owned(), kubelet_directory, run_directory }).unwrap()
    }

    fn want(mounter: &Mounter, directory: &str) -> Result<(), tonic::Code> {
        let mount = Mount { directory: directory.to_owned(), ..Mount::default() };
        mounter.want(&VolumeId::parse("v").unwrap(), mount, "token").map(drop).map_err(|status| status.code())
    }

    #[test]
    fn handle_in_use_cannot_name_another_directory() {
        let node = tempfile::tempdir().unwrap();
        assert_eq!(want(&mounter_in(&node), "/a"), Ok(()));
        let next = mounter_in(&node);
        assert_eq!([want(&next, "/a"), want(&next, "/b")], [Ok(()), Err(tonic::Code::AlreadyExists)]);
    }

    #[test]
    fn mounter_retires_only_without_volumes_and_takes_no_more() {
        let node = tempfile::tempdir().unwrap();
        let mounter = mounter_in(&node);
        want(&mounter, "/a").unwrap();
        assert!(!mounter.end_if_idle());
        mounter.release(&VolumeId::parse("v").unwrap()).unwrap();
        assert!(mounter.tick() && mounter.end_if_idle());
        assert_eq!(want(&mounter, "/a"), Err(tonic::Code::Unavailable));
        assert_eq!(std::fs::read_dir(mounter.directories.mounted()).unwrap().count(), 0);
    }

    #[test]
    fn only_a_missing_directory_is_not_found() {
        let code_after = |code| error_of_mount("/a", Some(&Ended { code, reason: String::new() })).code();
        assert_eq!(code_after(Some(NOT_FOUND)), tonic::Code::NotFound);
        assert_eq!([Some(7), None].map(code_after), [tonic::Code::FailedPrecondition; 2]);
    }
}
