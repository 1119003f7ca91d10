//! A quota below a directory with versions counts the versions that came from it.

use anyhow::{Result, ensure};
use gfs_client::fs::{Changes, ErrorKind, Versioning};
use gfs_tests::{TIMEOUT, eventually};
use rand::RngExt;

use super::world::World;

const FILE: &str = "/homes/ann/file";
const FILE_BYTES: usize = 10_000;
const FILES_MAX: usize = 4;

pub(super) struct Quota {
    /// The current file and its old versions.
    files: usize,
}

impl Quota {
    pub(super) async fn create(world: &mut World) -> Result<Self> {
        world.create_home("/homes/ann", 0o755).await?;
        world.admin.set_versioning("/homes", Versioning::On).await?;
        let limit = FILES_MAX * FILE_BYTES + FILE_BYTES / 2;
        world.admin.change("/homes/ann", Changes::new().bytes_max(limit as u64)).await?;
        Ok(Self { files: 0 })
    }

    pub(super) async fn step(&mut self, world: &mut World) -> Result<()> {
        if self.files == FILES_MAX && world.dice.random_ratio(1, 3) {
            world.note(format!("remove the oldest version of {FILE} for good"));
            let oldest = world.admin.versions(FILE).await?.remove(FILES_MAX - 1);
            world.admin.remove_version(FILE, oldest.id).await?;
            world.operate(&["trash", "empty", FILE]);
            self.files -= 1;
            let is_collected = async || {
                ensure!(world.admin.trash(FILE).await?.is_empty(), "the version is still in the trash");
                Ok(())
            };
            return eventually("the trash is collected", TIMEOUT, is_collected).await;
        }
        world.note(format!("write {FILE}, which has {} versions", self.files));
        let refusal = world.ann.write(FILE, vec![b'x'; FILE_BYTES]).await.err().map(|error| error.kind());
        ensure!(
            refusal == (self.files == FILES_MAX).then_some(ErrorKind::Full),
            "the write ended with {refusal:?}"
        );
        self.files += usize::from(refusal.is_none());
        Ok(())
    }
}
