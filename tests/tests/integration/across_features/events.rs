//! A watcher gets each event, in order, under the file's true name.

use anyhow::{Context, Result, ensure};
use gfs_client::fs::{EventKind, Events};
use gfs_tests::TIMEOUT;
use rand::RngExt;

use super::world::World;

pub(super) struct Inbox {
    pub(super) path: String,
    pub(super) events: Events,
}

impl Inbox {
    pub(super) async fn create(world: &mut World) -> Result<Self> {
        let path = format!("/mail/{}", world.unique("inbox"));
        world.create_home("/mail", 0o755).await?;
        world.create_home(&path, 0o755).await?;
        Ok(Self { events: world.ann.watch(&path).await?, path })
    }

    pub(super) async fn step(&mut self, world: &mut World) -> Result<()> {
        if world.dice.random_ratio(1, 3) {
            let moved = format!("/mail/{}", world.unique("inbox"));
            world.note(format!("mv {} {moved}, and make it again", self.path));
            world.ann.rename(&self.path, &moved).await?;
            world.ann.create_dir(&self.path).await?;
            self.path = moved;
            self.expect(EventKind::Moved, &self.path.clone()).await?;
        }
        self.step_in_place(world).await
    }

    pub(super) async fn step_in_place(&mut self, world: &mut World) -> Result<()> {
        let path = format!("{}/{}", self.path, world.unique("letter"));
        world.note(format!("mkdir and rm {path}"));
        world.ann.create_dir(&path).await?;
        world.ann.remove(&path).await?;
        self.expect(EventKind::Created, &path).await?;
        self.expect(EventKind::Removed, &path).await
    }

    async fn expect(&mut self, kind: EventKind, path: &str) -> Result<()> {
        tokio::time::timeout(TIMEOUT, self.events.wait()).await.context("no event")??;
        let event = self.events.next().await?.context("no event")?;
        ensure!((event.kind, event.path.as_str()) == (kind, path), "{event:?} instead of {kind:?} {path}");
        Ok(())
    }
}
