//! Lists, selects, attaches and removes volumes.

use gfs_types::path::FilePath;
use gfs_types::volume::Volume;
use gfs_types::{Error, Result, pb};

use super::{Scope, Selection, with_last_error};
use crate::values::address::parse_path;

impl Scope {
    /// The scope of the volume with this path, or of the root group alone.
    #[gfs_transport::boxed]
    pub(crate) async fn of_volume(&self, path: &str) -> Result<Self> {
        let path = parse_path(path)?;
        let groups = match path.is_root() {
            true => Selection::Root,
            false => Selection::One(find_by_path(self.volumes().await?, &path)?),
        };
        Ok(Self { root: self.root.clone(), groups })
    }

    #[gfs_transport::boxed]
    pub(crate) async fn volumes(&self) -> Result<Vec<Volume>> {
        let mut volumes = parse_volumes(&self.root.refresh_volumes().await?.volumes)?;
        volumes.retain(|volume| volume.state.is_in_tree());
        Ok(volumes)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn unlisted_volumes(&self) -> Result<Vec<Volume>> {
        parse_volumes(&self.root.refresh_volumes().await?.unlisted)
    }

    /// Fails if chunkservers may have replicas that no listed group counts.
    pub(super) async fn refuse_unlisted_volumes(&self) -> Result<()> {
        if !self.has_volumes() || !matches!(self.groups, Selection::All) {
            return Ok(());
        }
        let Some(unlisted) = self.unlisted_volumes().await?.into_iter().next() else { return Ok(()) };
        let why =
            "chunkservers know this volume, but the cluster's main group of masters does not list it: see `gfs volume attach --help`".to_owned();
        Err(Error::VolumeUnavailable { volume: unlisted.path.to_string(), why })
    }

    #[gfs_transport::boxed]
    pub(crate) async fn remove_volume(&self, path: &str, lost: bool) -> Result<()> {
        let mut volumes = self.volumes().await?;
        if lost {
            volumes.extend(self.unlisted_volumes().await?);
        }
        let volume = find_by_path(volumes, &parse_path(path)?)?;
        let request = pb::RemoveVolumeRequest { volume: volume.group.number(), lost };
        with_last_error(self.root.masters.change_setting(rpc!(volumes.remove(request)))).await?;
        // The volume is removed also if this fails. Later calls fetch the list again.
        self.root.refresh_volumes().await.ok();
        Ok(())
    }

    #[gfs_transport::boxed]
    pub(crate) async fn attach_volume(&self, path: &str, masters: &[String]) -> Result<()> {
        let request =
            pb::AttachVolumeRequest { path: parse_path(path)?.to_string(), masters: masters.to_vec() };
        with_last_error(self.root.masters.change_setting(rpc!(volumes.attach(request)))).await?;
        self.root.refresh_volumes().await.ok();
        Ok(())
    }
}

/// Parses the rows of a list, and sorts them by path.
fn parse_volumes(rows: &[pb::Volume]) -> Result<Vec<Volume>> {
    let mut volumes = rows.iter().map(Volume::try_from).collect::<Result<Vec<_>>>()?;
    volumes.sort_by(|one, other| one.path.as_str().cmp(other.path.as_str()));
    Ok(volumes)
}

fn find_by_path(volumes: Vec<Volume>, path: &FilePath) -> Result<Volume> {
    let found = volumes.into_iter().find(|volume| volume.path == *path);
    found.ok_or_else(|| Error::NotFound { what: format!("volume {path}") })
}
