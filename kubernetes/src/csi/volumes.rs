//! The work behind the Node calls. Each begins from the mount table, so it can be repeated, also after a kill.

use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::binds::{self, Binder};
use super::published::{Published, Target};
use super::requests::{Publish, Stage};
use crate::node::directories::{Directories, if_present, replace_file, volumes_in};
use crate::node::messages::mounter::mounter_client::MounterClient;
use crate::node::messages::mounter::{StartRequest, StopRequest};
use crate::node::mount_table::{MountTable, Mounted};
use crate::node::probe::Probe;
use crate::node::volume_id::VolumeId;

/// How long a call waits for the cluster. The kubelet gives up after two minutes.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the end of a pod waits until its closed files are saved. After that they are saved in the background.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// What `fsGroup` adds to the mode of the top directory: set-gid, and all rights for the group.
const GROUP_MODE: u32 = 0o2070;

type Turn = tokio::sync::Mutex<()>;

#[derive(Debug)]
pub(super) struct Volumes {
    directories: Directories,
    pub(super) probe: Probe,
    binder: Binder,
    /// One call at a time works on a volume.
    turns: Mutex<BTreeMap<VolumeId, Weak<Turn>>>,
}

/// Adds to an error of the system what the driver was doing.
pub(super) fn failed(action: &str, path: &Path) -> impl FnOnce(io::Error) -> Status + use<> {
    let what = format!("can't {action} {}", path.display());
    move |error| Status::internal(format!("{what}: {error}"))
}

pub(super) fn read_table() -> Result<MountTable, Status> {
    MountTable::read().map_err(|error| Status::internal(format!("can't read the mount table: {error}")))
}

impl Volumes {
    pub(super) fn new(directories: Directories) -> Self {
        Self { directories, probe: Probe::default(), binder: Binder::new(), turns: Mutex::default() }
    }

    fn turn_of(&self, volume: &VolumeId) -> Arc<Turn> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(volume).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(volume.clone(), Arc::downgrade(&turn));
        turn
    }

    async fn wait_for_turn(&self, volume: &VolumeId) -> OwnedMutexGuard<()> {
        self.turn_of(volume).lock_owned().await
    }

    async fn mounter(&self) -> Result<MounterClient<Channel>, Status> {
        let address = format!("unix://{}", self.directories.mounter_socket().display());
        Box::pin(MounterClient::connect(address)).await.map_err(|_| {
            Status::unavailable("the gfs mounter is not running on this node: check its pod if this persists")
        })
    }

    pub(super) async fn stage(&self, Stage { volume, mount, token }: Stage) -> Result<(), Status> {
        let _turn = self.wait_for_turn(&volume).await;
        let staging = Path::new(&mount.point);
        if read_table()?.top_at(staging).is_some_and(|top| top.is_gfs && !is_compatible(top, &mount.options))
        {
            if self.target_in_use(&volume, staging)?.is_some() {
                return Err(Status::already_exists(
                    "this node has already mounted the volume with other mountOptions: first stop the pods that use the volume on this node",
                ));
            }
            // After that refusal, the kubelet may never unstage the old mount.
            Box::pin(self.end_mount(&volume, staging)).await?;
        }
        let request = StartRequest { volume: volume.to_string(), mount: Some(mount), token };
        self.mounter().await?.start(request).await.map(drop).map_err(error_of_mounter)
    }

    pub(super) async fn unstage(&self, volume: &VolumeId, staging: &Path) -> Result<(), Status> {
        let _turn = self.wait_for_turn(volume).await;
        if let Some(used) = self.target_in_use(volume, staging)? {
            let path = used.path.display();
            return Err(Status::failed_precondition(format!(
                "a pod still has the volume mounted at {path}: delete that pod first"
            )));
        }
        self.end_mount(volume, staging).await
    }

    fn target_in_use(&self, volume: &VolumeId, staging: &Path) -> Result<Option<Target>, Status> {
        let table = read_table()?;
        let targets = Published::of(&self.directories, volume)
            .targets()
            .map_err(failed("list the pods that use", staging))?;
        Ok(targets.into_iter().find(|target| table.top_at(&target.path).is_some()))
    }

    async fn end_mount(&self, volume: &VolumeId, staging: &Path) -> Result<(), Status> {
        self.mounter()
            .await?
            .stop(StopRequest { volume: volume.to_string() })
            .await
            .map_err(error_of_mounter)?;
        // A killed mount has left its entry.
        binds::detach_all(staging).map_err(failed("unmount", staging))?;
        Published::of(&self.directories, volume)
            .clear()
            .map_err(failed("clear the list of pods that use", staging))
    }

    pub(super) async fn publish(
        &self,
        Publish { volume, target, group, token }: Publish,
    ) -> Result<(), Status> {
        let _turn = self.wait_for_turn(&volume).await;
        if let Some(token) = token {
            let file = self.directories.token(&volume);
            update_token(&file, &token).map_err(failed("update", &file))?;
        }
        let staged = self.live_mount(&target.staging).await?;
        let is_read_only = target.is_read_only || staged.has_option("ro");
        if let Some(group) = group.filter(|_| !is_read_only) {
            let given =
                self.probe.call(&target.staging, CLUSTER_TIMEOUT, move |top| give_to_group(top, group));
            given.await.map_err(|error| error_of_group(&error, group))?;
        }
        let table = read_table()?;
        let top = table.top_at(&target.path);
        if top.is_some_and(|top| !top.is_gfs || top.has_option("ro") != is_read_only) {
            let path = target.path.display();
            return Err(Status::already_exists(format!(
                "can't mount the volume: {path} has another mount already, or this volume is mounted there with other options. Delete the pod that uses this path"
            )));
        }
        Published::of(&self.directories, &volume).add(&target).map_err(failed("note", &target.path))?;
        if top.is_some() {
            return self.rebind_if_dead(&staged, &target).await;
        }
        self.binder.bind(&staged, &target).map_err(failed("bind-mount the volume at", &target.path))?;
        tracing::info!(%volume, target = %target.path.display(), is_read_only, "published");
        Ok(())
    }

    pub(super) async fn unpublish(&self, volume: &VolumeId, path: &Path) -> Result<(), Status> {
        // With `fast_close`, the pod's successor on another node must find the files that this one has closed.
        if read_table()?.top_at(path).is_some_and(|top| top.is_gfs && !top.has_option("ro"))
            && let Err(error) = self.probe.call(path, SAVE_TIMEOUT, |top| File::open(top)?.sync_all()).await
        {
            tracing::debug!(%volume, %error, "unpublishing without waiting for closed files");
        }
        let _turn = self.wait_for_turn(volume).await;
        binds::remove_target(path).map_err(failed("unmount and remove", path))?;
        Published::of(&self.directories, volume).remove(path).map_err(failed("forget", path))?;
        tracing::info!(%volume, target = %path.display(), "unpublished");
        Ok(())
    }

    async fn live_mount(&self, staging: &Path) -> Result<Mounted, Status> {
        match read_table()?.top_at(staging) {
            Some(staged) if staged.is_gfs && !self.probe.is_dead(staging).await => Ok(staged.clone()),
            Some(_) | None => Err(Status::failed_precondition(
                "the volume is not mounted on this node: if this persists, read the log of the gfs mounter pod on this node",
            )),
        }
    }

    /// Gives the pods whose mount has died the volume's new one. Returns all targets that have ever needed that.
    pub(super) async fn repair(&self) -> Result<Vec<Target>, Status> {
        let directory = self.directories.published();
        let volumes = volumes_in(&directory).map_err(failed("list", &directory))?;
        if volumes.is_empty() {
            return Ok(Vec::new());
        }
        let table = read_table()?;
        let mut rebound = Vec::new();
        for volume in volumes {
            let Ok(_turn) = self.turn_of(&volume).try_lock_owned() else { continue };
            for target in
                Published::of(&self.directories, &volume).targets().map_err(failed("read", &directory))?
            {
                if has_other_mount(&table, &target)
                    && let Ok(staged) = self.live_mount(&target.staging).await
                    && let Err(error) = self.rebind_if_dead(&staged, &target).await
                {
                    tracing::warn!(%volume, error = error.message(), "can't give a pod the new mount");
                }
                if table.count_at(&target.path) > 1 {
                    rebound.push(target);
                }
            }
        }
        Ok(rebound)
    }

    /// Binds on top of the pod's first mount, because only that reaches running containers.
    async fn rebind_if_dead(&self, staged: &Mounted, target: &Target) -> Result<(), Status> {
        if !self.probe.is_dead(&target.path).await {
            return Ok(());
        }
        let table = read_table()?;
        // The kubelet can't restart a container while its `subPath` is a dead mount. It binds a missing one again.
        let subpaths = binds::subpaths_of(&target.path);
        for subpath in subpaths.iter().flat_map(|directory| table.below(directory)) {
            if subpath.is_gfs && self.probe.is_dead(&subpath.point).await {
                binds::detach(&subpath.point).map_err(failed("unmount", &subpath.point))?;
            }
        }
        // Otherwise each crash would add a mount.
        if table.count_at(&target.path) > 1 {
            binds::detach(&target.path).map_err(failed("unmount", &target.path))?;
        }
        self.binder.bind(staged, target).map_err(failed("bind-mount the volume at", &target.path))?;
        tracing::warn!(target = %target.path.display(), pod = ?target.pod, "replaced a dead mount");
        Ok(())
    }
}

/// The kubelet stages a volume only for its first pod on the node, so later pods bring a token that was replaced.
fn update_token(file: &Path, token: &str) -> io::Result<()> {
    match if_present(std::fs::read_to_string(file))? {
        Some(old) if old != token => replace_file(file, token.as_bytes()),
        Some(_) | None => Ok(()),
    }
}

/// Compares only what pods may do. A restarted kubelet stages running volumes again, and an upgrade may have changed
/// other options.
fn is_compatible(staged: &Mounted, options: &[String]) -> bool {
    let access = options.iter().map(String::as_str).rfind(|option| matches!(*option, "ro" | "rw"));
    staged.has_option("ro") == (access == Some("ro"))
        && staged.has_option("noexec") == options.iter().any(|option| option == "noexec")
}

/// Whether a pod has a mount of gfs, but not the volume's present one.
fn has_other_mount(table: &MountTable, target: &Target) -> bool {
    let both = table.top_at(&target.staging).zip(table.top_at(&target.path));
    both.is_some_and(|(staged, bound)| staged.is_gfs && bound.is_gfs && staged.device != bound.device)
}

/// Changes only the top directory: a walk over all files would delay the pod.
fn give_to_group(top: &Path, group: u32) -> io::Result<()> {
    let old = top.metadata()?;
    if old.gid() != group {
        std::os::unix::fs::chown(top, None, Some(group))?;
    }
    if old.gid() != group || old.mode() & GROUP_MODE != GROUP_MODE {
        std::fs::set_permissions(top, Permissions::from_mode(old.mode() & 0o7777 | GROUP_MODE))?;
    }
    Ok(())
}

fn error_of_group(error: &io::Error, group: u32) -> Status {
    let step = match error.kind() == io::ErrorKind::PermissionDenied {
        true => "make the volume's token with `gfs user add --host --root`, or remove fsGroup",
        false => "`gfs cluster status` shows whether the cluster works",
    };
    Status::failed_precondition(format!("can't set the volume's group to fsGroup {group} ({error}): {step}"))
}

/// After most errors the kubelet takes a volume as not mounted, and never unstages it. A broken connection must not
/// look like these.
fn error_of_mounter(status: Status) -> Status {
    let is_answer = [Code::InvalidArgument, Code::NotFound, Code::AlreadyExists, Code::FailedPrecondition]
        .contains(&status.code());
    Status::new(if is_answer { status.code() } else { Code::Unavailable }, status.message())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pod_with_another_mount_of_gfs_is_probed() {
        let target = Target { path: "/t".into(), staging: "/s".into(), is_read_only: false, pod: None };
        let judge =
            |lines: &[&str]| has_other_mount(&MountTable::parse(lines.join("\n").as_bytes()), &target);
        let (staged, old) = ("2 1 0:51 / /s rw - fuse.gfs m rw", "3 1 0:50 / /t rw - fuse.gfs m rw");
        assert!(judge(&[staged, old]));
        assert!(!judge(&[staged, old, "4 3 0:51 / /t rw - fuse.gfs m rw"]));
        assert!(!judge(&[staged, "3 1 0:50 / /t rw - tmpfs m rw"]));
        assert!(!judge(&[staged]) && !judge(&[old]));
    }

    #[test]
    fn group_gets_the_top_directory_and_nothing_below() {
        let top = tempfile::tempdir().unwrap();
        let below = top.path().join("below");
        std::fs::create_dir(&below).unwrap();
        for directory in [top.path(), &below] {
            std::fs::set_permissions(directory, Permissions::from_mode(0o701)).unwrap();
        }
        give_to_group(top.path(), rustix::process::getegid().as_raw()).unwrap();
        assert_eq!(top.path().metadata().unwrap().mode() & 0o7777, 0o2771);
        assert_eq!(below.metadata().unwrap().mode() & 0o7777, 0o701);
    }

    #[test]
    fn lost_answer_of_the_mounter_is_not_final() {
        assert_eq!(error_of_mounter(Status::unknown("reset")).code(), Code::Unavailable);
        assert_eq!(error_of_mounter(Status::not_found("missing")).code(), Code::NotFound);
        assert_eq!(error_of_mounter(Status::failed_precondition("denied")).code(), Code::FailedPrecondition);
    }

    #[test]
    fn only_other_access_makes_a_mount_incompatible() {
        let fits = |flags: &str, options: &str| {
            let table = MountTable::parse(format!("2 1 0:51 / /s {flags} - fuse.gfs m rw").as_bytes());
            let options: Vec<String> = options.split(',').map(str::to_owned).collect();
            is_compatible(table.top_at(Path::new("/s")).unwrap(), &options)
        };
        assert!(fits("rw", "memory=1GiB,x-group_write,ro,rw") && fits("ro,noexec", "noexec,ro"));
        assert!(!fits("rw", "ro") && !fits("rw", "noexec") && !fits("ro", "memory=1GiB"));
    }

    #[test]
    fn only_a_staged_volume_gets_a_new_token() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        update_token(&file, "new").unwrap();
        assert!(!file.exists());
        std::fs::write(&file, "old").unwrap();
        update_token(&file, "new").unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "new");
    }
}
