//! Readers of a log get every record, in order, across rotations and truncations. The log stays as private as it was.

use anyhow::{Context, Result, ensure};
use gfs_client::fs::{Changes, Log, Records};
use gfs_tests::TIMEOUT;
use rand::RngExt;

use super::world::World;

pub(super) struct SharedLog {
    directory: String,
    /// Ann's and Ben's.
    writers: [Log; 2],
    /// The records that the files have.
    stored: Vec<String>,
    /// How many of them the current file has.
    in_current_file: usize,
    /// Each reader, and the records that it has not read yet.
    readers: Vec<(Records, Vec<String>)>,
}

impl SharedLog {
    pub(super) async fn create(world: &mut World) -> Result<Self> {
        let directory = world.unique("/logs");
        let path = format!("{directory}/log");
        world.create_home(&directory, 0o775).await?;
        let of_ann = world.ann.log(&path).await?;
        of_ann.append("first").await?;
        world.ann.change(&path, Changes::new().mode(0o660)).await?;
        let stored = vec!["first".to_owned()];
        let readers = vec![(of_ann.read(), stored.clone())];
        Ok(Self {
            directory,
            writers: [of_ann, world.ben.log(&path).await?],
            stored,
            in_current_file: 1,
            readers,
        })
    }

    pub(super) async fn step(&mut self, world: &mut World) -> Result<()> {
        let path = format!("{}/log", self.directory);
        match world.dice.random_range(0..12) {
            0 => {
                let rotated = world.unique(&format!("{path}."));
                world.note(format!("mv {path} {rotated}"));
                world.ann.rename(&path, &rotated).await?;
                // A writer notices a rotation only after a while, or when it opens the log.
                self.writers = [world.ann.log(&path).await?, world.ben.log(&path).await?];
                self.in_current_file = 0;
            }
            1 => {
                world.note(format!("read_new and truncate {path}"));
                self.read_all().await?;
                self.readers.truncate(1);
                self.readers.push((self.writers[0].read_new().await?, Vec::new()));
                world.ann.open(&path).await?.truncate(0).await?;
                self.stored.truncate(self.stored.len() - self.in_current_file);
                // More than it had, so that its length does not tell.
                for _ in 0..=std::mem::take(&mut self.in_current_file) {
                    self.append(world).await?;
                }
            }
            2 => self.compare_snapshot(world).await?,
            3..6 => self.read_all().await?,
            _ => {}
        }
        self.append(world).await?;
        world.check_private(&path).await
    }

    async fn append(&mut self, world: &mut World) -> Result<()> {
        let record = world.unique("record ");
        world.note(format!("append {record}"));
        self.writers[world.dice.random_range(0..2)].append(&record).await?;
        self.readers.iter_mut().for_each(|(_, unread)| unread.push(record.clone()));
        self.stored.push(record);
        self.in_current_file += 1;
        Ok(())
    }

    async fn read_all(&mut self) -> Result<()> {
        for (reader, unread) in &mut self.readers {
            expect(reader, &std::mem::take(unread)).await?;
        }
        Ok(())
    }

    async fn compare_snapshot(&self, world: &mut World) -> Result<()> {
        let copy = world.unique("/logs-copy");
        world.note(format!("snapshot {} {copy}", self.directory));
        let fs = &world.admin;
        fs.copy(&self.directory, &copy).await?;
        expect(&mut fs.log(format!("{copy}/log")).await?.read(), &self.stored).await
    }
}

async fn expect(reader: &mut Records, records: &[String]) -> Result<()> {
    for record in records {
        tokio::time::timeout(TIMEOUT, reader.wait())
            .await
            .with_context(|| format!("{record} does not come"))??;
        let payload = reader.next().await?.context("no record")?.payload;
        ensure!(payload == record.as_bytes(), "a reader got {payload:?} instead of {record}");
    }
    Ok(())
}
