//! Each client writes two files of its own in turn, takes snapshots of them, and goes on in clones of a file or of both.
//!
//! It never tells the masters of its writes, and rests now and then. So each snapshot depends on what the masters find out themselves.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_client::fs::{self, File, Gfs};
use rand::RngExt;
use rand::rngs::StdRng;

use super::ends::make_templates;
use super::raw_client::RawClient;
use super::{AGAIN, LAST_TIMEOUT, Minimum, Scene, TAGS_PER_CLIENT, TIMEOUT, Workload, with_retries};
use crate::check::clones::{CELL_BYTES, Call, FileContent, Reply, check};
use crate::check::ends::NAMES;
use crate::history::outcome::Outcome;
use crate::history::recorder::Process;

const ROOT: &str = "/clones";
/// The end of the name of a copy that will be written.
const CLONE: &str = "-clone";
/// A series ends after this many writes, so that its files fit into their first chunks.
const WRITES_MAX: u64 = 400;
/// Enough for several writes during the build of a large snapshot.
const BALLAST_ENTRIES: u32 = 2048;
/// Only one of so many clients takes large snapshots. The masters build one at a time, and while a snapshot waits for its turn,
/// they catch up with the writes before it.
const LARGE_ONE_IN: u64 = 8;
/// A pause of a client, long enough for the masters to record its last writes.
const REST: Duration = Duration::from_millis(1700);

pub(super) const WORKLOAD: Workload = Workload {
    name: "clones",
    minimum: Minimum { all_per_second: 2, quiet_per_second: 3 },
    prepare: |scene| {
        async move {
            make_templates(&scene.connect(LAST_TIMEOUT).await?, &scene.path(ROOT), BALLAST_ENTRIES).await
        }
        .boxed_local()
    },
    client: |scene, number| -> BoxFuture<'static, Result<()>> { client(scene, number).boxed() },
    finish: |scene| finish(scene).boxed_local(),
    check,
    ..Workload::PLAIN
};

/// The writes to one directory and to its clones. The first call that doesn't succeed ends a series.
struct Series<'a> {
    scene: &'a Scene,
    client: &'a Gfs,
    number: u64,
    is_large: bool,
    directory: String,
    files: Vec<File>,
    /// The number of cells of each file.
    cells: [u64; NAMES.len()],
    writes: u64,
    copies: u64,
    /// The first file has an empty last chunk, to which appends would go.
    has_empty_chunk: bool,
}

async fn client(scene: Arc<Scene>, number: u64) -> Result<()> {
    let client = scene.connect(TIMEOUT).await?;
    let mut dice = scene.dice(number);
    let mut raw_client = RawClient::open(&scene, &mut dice, ROOT).await?;
    let mut processes = [scene.recorder.process(), scene.recorder.process()];
    let is_large = number.is_multiple_of(LARGE_ONE_IN);
    let mut number = number * TAGS_PER_CLIENT;
    while scene.goes_on_after(processes[0].performed()) {
        number += 1;
        if let Ok(series) = Series::begin(&scene, &client, number, is_large).await {
            series.run(&mut processes, &mut raw_client, &mut dice).await?;
        }
        tokio::time::sleep(AGAIN).await;
    }
    Ok(())
}

impl<'a> Series<'a> {
    async fn begin(scene: &'a Scene, client: &'a Gfs, number: u64, is_large: bool) -> fs::Result<Self> {
        let directory = scene.path(&format!("{ROOT}/{number}"));
        let template = if is_large { "odd" } else { "even" };
        client.copy(scene.path(&format!("{ROOT}/{template}")), &directory).await?;
        let (files, cells) = (open_files(client, &directory).await?, [0; NAMES.len()]);
        Ok(Self {
            scene,
            client,
            number,
            is_large,
            directory,
            files,
            cells,
            writes: 0,
            copies: 0,
            has_empty_chunk: false,
        })
    }

    async fn run(
        mut self,
        [writer, copier]: &mut [Process<'_>; 2],
        raw_client: &mut RawClient,
        dice: &mut StdRng,
    ) -> Result<()> {
        // Half of the series keep to one chunk for each file, so that they go on appending.
        let is_gapped = (self.number / TAGS_PER_CLIENT + self.number).is_multiple_of(2);
        let mut is_well = true;
        while is_well && self.writes < WRITES_MAX && self.scene.goes_on_after(writer.performed()) {
            self.scene.rest().await;
            is_well = match dice.random_range(0..100) {
                // A large snapshot copies the second file last, so writes to it have the most time to slip in.
                0..50 if self.is_large => self.snapshot_fresh_clone(1, [writer, copier], dice).await?,
                0..58 => self.write(writer, dice).await?,
                58..62 => self.replace_by_clone(dice.random_range(0..NAMES.len())).await.is_ok(),
                62..70 => {
                    self.snapshot_fresh_clone(dice.random_range(0..NAMES.len()), [writer, copier], dice)
                        .await?
                }
                70..80 => self.snapshot(copier).await?.is_some(),
                80..85 => self.write_during_snapshot(writer, copier, dice).await?,
                85..90 => match self.snapshot(copier).await? {
                    Some(clone) => self.go_on_in(clone).await.is_ok(),
                    None => false,
                },
                90..95 if is_gapped && self.cells[0] > 0 && !self.has_empty_chunk => {
                    self.has_empty_chunk = true;
                    raw_client.add_second_chunk(self.files[0].id()).await.is_ok()
                }
                90..95 => true,
                _ => tokio::time::sleep(REST).map(|()| true).await,
            };
        }
        Ok(())
    }

    /// Returns whether the write is acknowledged.
    async fn write(&mut self, process: &mut Process<'_>, dice: &mut StdRng) -> Result<bool> {
        self.writes += 1;
        let (value, name) = (self.writes, usize::from(self.writes.is_multiple_of(2)));
        let (file, end) = (&self.files[name], self.cells[name]);
        let cell = if dice.random_bool(0.25) { dice.random_range(0..=end) } else { end };
        let is_append = cell == end && !self.has_empty_chunk && dice.random();
        let write = async {
            let bytes = value.to_le_bytes().to_vec();
            let written = match is_append {
                true => file.append(bytes).await.map(drop),
                false => file.write_at(cell * CELL_BYTES as u64, bytes).await,
            };
            Outcome::as_reported(written.map(|()| Reply::Done))
        };
        let outcome = process.perform(Call::Write { series: self.number, name, cell, value }, write).await?;
        self.cells[name] = end.max(cell + 1);
        Ok(matches!(outcome, Outcome::Ok { .. }))
    }

    async fn write_both(&mut self, process: &mut Process<'_>, dice: &mut StdRng) -> Result<bool> {
        Ok(self.write(process, dice).await? && self.write(process, dice).await?)
    }

    /// Returns the path of the snapshot, if it is acknowledged.
    fn snapshot<'p, 'r>(
        &mut self,
        process: &'p mut Process<'r>,
    ) -> impl Future<Output = Result<Option<String>>> + use<'a, 'p, 'r> {
        self.copies += 1;
        let (client, source, series, copy) = (self.client, self.directory.clone(), self.number, self.copies);
        let target = self.scene.path(&format!("{ROOT}/{series}-{copy}"));
        async move {
            let make =
                async { Outcome::as_reported(client.copy(source, &target).await.map(|()| Reply::Done)) };
            let outcome = process.perform(Call::Snapshot { series, copy }, make).await?;
            Ok(matches!(outcome, Outcome::Ok { .. }).then_some(target))
        }
    }

    /// Clones a file that is being written, writes the clone, and takes a snapshot at once: the masters catch up within a second.
    async fn snapshot_fresh_clone(
        &mut self,
        name: usize,
        [writer, copier]: [&mut Process<'_>; 2],
        dice: &mut StdRng,
    ) -> Result<bool> {
        Ok(self.write_both(writer, dice).await?
            && self.replace_by_clone(name).await.is_ok()
            && self.write_both(writer, dice).await?
            && self.write_during_snapshot(writer, copier, dice).await?)
    }

    async fn write_during_snapshot(
        &mut self,
        writer: &mut Process<'_>,
        copier: &mut Process<'_>,
        dice: &mut StdRng,
    ) -> Result<bool> {
        let is_made = AtomicBool::new(false);
        let snapshot = self.snapshot(copier).inspect(|_| is_made.store(true, Ordering::Relaxed));
        let writes = async {
            let mut is_well = true;
            while is_well && self.writes < WRITES_MAX && !is_made.load(Ordering::Relaxed) {
                is_well = self.write(writer, dice).await?;
            }
            Ok(is_well)
        };
        let (snapshot, is_well) = futures::try_join!(snapshot, writes)?;
        Ok(snapshot.is_some() && is_well)
    }

    async fn replace_by_clone(&mut self, name: usize) -> fs::Result<()> {
        let path = format!("{}/{}", self.directory, NAMES[name]);
        let clone = format!("{path}{CLONE}");
        self.client.copy(&path, &clone).await?;
        self.client.rename(clone, &path).replace().await?;
        self.files[name] = self.client.open(path).await?;
        Ok(())
    }

    /// Continues the series in this snapshot. Renames it first, so that `finish` doesn't judge it as an unchanged snapshot.
    async fn go_on_in(&mut self, snapshot: String) -> fs::Result<()> {
        self.directory = format!("{snapshot}{CLONE}");
        self.client.rename(snapshot, &self.directory).await?;
        self.files = open_files(self.client, &self.directory).await?;
        Ok(())
    }
}

async fn open_files(client: &Gfs, directory: &str) -> fs::Result<Vec<File>> {
    let open = |name| client.open(format!("{directory}/{name}")).into_future();
    futures::future::try_join_all(NAMES.map(open)).await
}

async fn finish(scene: Arc<Scene>) -> Result<()> {
    let client = scene.connect(LAST_TIMEOUT).await?;
    let mut process = scene.recorder.process();
    let entries = with_retries(async || client.list(scene.path(ROOT)).await).await?;
    let numbers = |name: &str| {
        name.split_once('-').and_then(|(series, copy)| series.parse().ok().zip(copy.parse().ok()))
    };
    let value = Reply::Snapshots(
        entries.iter().filter_map(|entry| numbers(entry.name.trim_end_matches(CLONE))).collect(),
    );
    process.perform(Call::List, async { Outcome::Ok { value } }).await?;
    for entry in entries {
        let Some((series, copy)) = numbers(&entry.name) else { continue };
        let mut files = Vec::new();
        for name in NAMES {
            let path = scene.path(&format!("{ROOT}/{}/{name}", entry.name));
            let read = async || Ok((client.attributes(&path).await?, client.read(&path).await?));
            let (attributes, bytes) = with_retries(read).await.context(path.clone())?;
            let cells = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
            let length = attributes.length.unwrap_or(bytes.len() as u64);
            files.push(FileContent { cells, length, modified: attributes.modified });
        }
        let value = Reply::Content(files);
        process.perform(Call::Content { series, copy }, async { Outcome::Ok { value } }).await?;
    }
    Ok(())
}
