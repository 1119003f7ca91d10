//! Coded files keep their content through writes, truncations, snapshots, versions and the trash.

use anyhow::{Context, Result, ensure};
use gfs_client::fs::{VersionId, Versioning};
use gfs_tests::wait_until_coded;
use rand::RngExt;

use super::buckets;
use super::world::{VOLUME, World};

/// A private file of several chunks, in a directory with versions.
pub(super) struct Archive {
    path: String,
    content: Vec<u8>,
    /// The path and the content of the last snapshot.
    snapshot: Option<(String, Vec<u8>)>,
    old_version: Option<(VersionId, Vec<u8>)>,
    /// Number of writes to chunks that were coded, and not shared.
    pub(super) turned_back: u32,
}

/// None in a cluster without a code.
pub(super) async fn create_all(world: &mut World) -> Result<Vec<Archive>> {
    let mut archives = Vec::new();
    if !world.has_code {
        return Ok(archives);
    }
    for directory in ["/archive", &format!("{VOLUME}/archive")] {
        world.create_home(directory, 0o700).await?;
        world.admin.set_versioning(directory, Versioning::On).await?;
        let (path, content) = (format!("{directory}/file"), random_bytes(world, 2 * world.chunk_bytes));
        world.ann.write(&path, &content).await?;
        archives.push(Archive { path, content, snapshot: None, old_version: None, turned_back: 0 });
    }
    Ok(archives)
}

fn random_bytes(world: &mut World, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    world.dice.fill(&mut bytes[..]);
    bytes
}

impl Archive {
    pub(super) async fn step(&mut self, world: &mut World) -> Result<()> {
        let path = self.path.clone();
        wait_until_coded(&world.admin, &path).await?;
        let offset = world.dice.random_range(0..self.content.len());
        match world.dice.random_range(0..5) {
            kind if kind == 0 || self.turned_back == 0 => {
                self.turned_back += u32::from(self.snapshot.is_none());
                self.overwrite_from(world, offset).await?;
            }
            1 => {
                world.note(format!("truncate {path} to {offset}"));
                world.ann.open(&path).await?.truncate(offset as u64).await?;
                ensure!(
                    world.ann.read(&path).await? == self.content[..offset],
                    "the rest of {path} is wrong"
                );
                self.overwrite_from(world, offset).await?;
            }
            2 => {
                let copy = world.unique(&format!("{path}.snapshot"));
                world.note(format!("snapshot {path} {copy}"));
                world.ann.copy(&path, &copy).await?;
                self.snapshot = Some((copy, self.content.clone()));
                self.overwrite_from(world, offset).await?;
            }
            3 => {
                world.note(format!("replace {path}"));
                let id = VersionId::File(world.ann.attributes(&path).await?.id);
                let new = random_bytes(world, self.content.len());
                world.ann.write(&path, &new).await?;
                self.old_version = Some((id, std::mem::replace(&mut self.content, new)));
            }
            _ => {
                world.note(format!("delete {path} through S3, and undelete it"));
                buckets::ask(world, &format!("DELETE {path}"), &[])?;
                world.ann.restore(&path).await?;
            }
        }
        self.check(world).await
    }

    async fn overwrite_from(&mut self, world: &mut World, offset: usize) -> Result<()> {
        world.note(format!("write {} from {offset}", self.path));
        world.dice.fill(&mut self.content[offset..]);
        let file = world.ann.open(&self.path).await?;
        file.write_at(offset as u64, self.content[offset..].to_vec()).await?;
        file.flush().await?;
        Ok(())
    }

    pub(super) async fn check(&self, world: &World) -> Result<()> {
        let path = &self.path;
        ensure!(world.admin.read(path).await? == self.content, "{path} has wrong bytes");
        world.check_private(path).await?;
        if let Some((copy, content)) = &self.snapshot {
            ensure!(world.ann.read(copy).await? == *content, "{copy} has changed");
        }
        if let Some((id, content)) = &self.old_version {
            let version = world.ann.file_version(path, *id).await?.file.context("a delete marker")?;
            let found = world.ann.file_from_attributes(&version)?.read().await?;
            ensure!(found == *content, "the version {id} of {path} has changed");
        }
        Ok(())
    }
}
