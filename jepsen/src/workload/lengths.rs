//! Writes, appends to, truncates and copies files, and asks the masters about the files through another
//! client. Some writers are dropped before they are closed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_client::fs::{self, Admin, Attributes, File, Gfs, Kind};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, timeout};

use super::{
    AGAIN, LAST_TIMEOUT, Minimum, Scene, TIMEOUT, Workload, despite_faults, unavailable, with_retries,
};
use crate::check::lengths::{Call, Reply, Reported, check};
use crate::history::outcome::Outcome;

const ROOT: &str = "/lengths";
/// A file to which all clients append.
const SHARED: &str = "/lengths/shared";
/// A snapshot of everything, which ends all leases.
const SNAPSHOT: &str = "/lengths-at-rest";
/// Maximum number of files that a client uses, and of files that it no longer uses because an operation on
/// them had an unknown outcome.
const FILES_MAX: usize = 6;
const LEFT_MAX: usize = 12;

/// Number of bytes that an operation writes. It is mostly small; large writes cross a chunk border.
const SMALL: std::ops::Range<u64> = 1..50_000;
const LARGE: std::ops::Range<u64> = 900_000..2_200_000;
const LARGE_PERCENT: u32 = 6;
/// One in this many writers has a time limit, after which it is dropped, perhaps before it is closed.
const DROPPED_ONE_IN: u32 = 4;
const DROPPED_AFTER_MS: std::ops::Range<u64> = 0..40;

/// How long a lease can still be used after a client last asked for it.
const LEASES_END: Duration = Duration::from_secs(65);
/// How long the masters may take to notice what was written under a lease that has ended.
const NOTED: Duration = Duration::from_secs(5);
/// How much longer the masters may take to notice writes after their clocks were wrong.
const REST_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) const WORKLOAD: Workload = Workload {
    name: "lengths",
    minimum: Minimum { all_per_second: 3, quiet_per_second: 5 },
    prepare: |scene| prepare(scene).boxed_local(),
    client: |scene, number| -> BoxFuture<'static, Result<()>> { client(scene, number).boxed() },
    finish: |scene| finish(scene).boxed_local(),
    check,
    ..Workload::PLAIN
};

async fn prepare(scene: Arc<Scene>) -> Result<()> {
    let client = scene.connect(LAST_TIMEOUT).await?;
    let (root, shared) = (&scene.path(ROOT), scene.path(SHARED));
    client.create_dir(root).parents().await?;
    // Wait until the masters keep the lengths of files. They begin when all masters are known to support it.
    with_retries(async || match client.usage(root).await?.complete {
        true => Ok(()),
        false => Err(unavailable("the masters don't keep lengths yet")),
    })
    .await?;
    let call = Call::Put { path: shared.clone(), length: 0 };
    let (outcome, _) = split(put(&client, &shared, 0).await);
    scene.recorder.process().perform(call, async { outcome }).await?;
    Ok(())
}

/// A file that a client uses.
struct Own {
    path: String,
    file: File,
    /// Whether the client appends records to the file. Other files are written at given offsets.
    is_log: bool,
    /// The length that the file has if all operations took effect.
    length: u64,
}

/// The files of a client.
#[derive(Default)]
struct Files {
    /// The path of the file to which all clients append.
    shared: String,
    own: Vec<Own>,
    /// Files on which an operation had an unknown outcome. The client no longer uses them, and deletes them
    /// later.
    left: VecDeque<String>,
    made: u64,
}

async fn client(scene: Arc<Scene>, number: u64) -> Result<()> {
    let mut dice = scene.dice(number);
    let writer = scene.connect(TIMEOUT).await?;
    let reader = scene.connect(TIMEOUT).await?;
    let home = format!("{}/{number}", scene.path(ROOT));
    despite_faults(|| writer.create_dir(&home).parents()).await?;
    let shared = despite_faults(|| writer.open(scene.path(SHARED))).await?;
    let mut process = scene.recorder.process();
    let mut files = Files { shared: scene.path(SHARED), ..Files::default() };
    while scene.goes_on_after(process.performed()) {
        let (at, call) = files.choose(&home, &mut dice);
        let file = at.and_then(|at| files.own.get(at)).map_or(&shared, |own| &own.file);
        let is_dropped = dice.random_ratio(1, DROPPED_ONE_IN);
        let dropped = is_dropped.then(|| Duration::from_millis(dice.random_range(DROPPED_AFTER_MS)));
        let mut made = None;
        let perform = async {
            let (outcome, file) = split(perform(&writer, file, &call, dropped).await);
            made = file;
            outcome
        };
        let outcome = process.perform(call.clone(), perform.boxed()).await?;
        let goes_on = dice.random();
        files.note(at, &call, &outcome, made, goes_on);
        let (path, must_be_known) = match call {
            Call::Write { path, closes, .. } => (path, closes),
            Call::Put { path, .. } | Call::Truncate { path, .. } | Call::Sync { path } => (path, true),
            Call::Append { path, .. } if *path != files.shared => (path, false),
            Call::Append { .. }
            | Call::Copy { .. }
            | Call::Remove { .. }
            | Call::Look { .. }
            | Call::Measure { .. }
            | Call::Rest { .. }
            | Call::Sums { .. } => continue,
        };
        if must_be_known || dice.random_ratio(1, 4) {
            let look = async {
                let reported = reader.attributes(&path).await;
                Outcome::of_read(reported.map(|attributes| Reply::Reported(Reported::from(&attributes))))
            };
            process.perform(Call::Look { path: path.clone() }, look.boxed()).await?;
        }
        if dice.random_ratio(1, 4) {
            let measure = async {
                let length = async { reader.open(&path).await?.len().await };
                Outcome::of_read(length.await.map(Reply::Length))
            };
            process.perform(Call::Measure { path: path.clone() }, measure.boxed()).await?;
        }
    }
    Ok(())
}

fn length(dice: &mut StdRng) -> u64 {
    let is_large = dice.random_range(0..100) < LARGE_PERCENT;
    dice.random_range(if is_large { LARGE } else { SMALL })
}

fn content(length: u64) -> Bytes {
    vec![7; usize::try_from(length).unwrap_or_default()].into()
}

impl Files {
    /// Chooses the next operation. Also returns the index of its file, if the client already has this file.
    fn choose(&mut self, home: &str, dice: &mut StdRng) -> (Option<usize>, Call) {
        if self.left.len() > LEFT_MAX
            && let Some(path) = self.left.pop_front()
        {
            return (None, Call::Remove { path });
        }
        let length = length(dice);
        let choice = dice.random_range(0..20);
        let has_room = self.own.len() < FILES_MAX;
        let at = dice.random_range(0..self.own.len().max(1));
        let new = format!("{home}/{}", self.made + 1);
        let Some(own) = self.own.get(at).filter(|_| choice > 1 || !has_room) else {
            self.made += 1;
            return (None, Call::Put { path: new, length });
        };
        let path = own.path.clone();
        let call = match (choice, own.is_log) {
            (0, _) => Call::Remove { path },
            (1 | 2, _) => Call::Put { path, length },
            (3, _) if has_room => {
                self.made += 1;
                Call::Copy { source: path, target: new }
            }
            (4, _) => {
                return (None, Call::Append { path: self.shared.clone(), length: dice.random_range(SMALL) });
            }
            (5 | 6, true) => Call::Truncate { path, length: dice.random_range(0..=own.length) },
            (5 | 6, false) => Call::Truncate { path, length: dice.random_range(0..=own.length * 3 / 2) },
            (7..=9, _) => Call::Sync { path },
            (_, true) => Call::Append { path, length: dice.random_range(SMALL) },
            (_, false) => {
                Call::Write { path, offset: dice.random_range(0..=own.length), length, closes: dice.random() }
            }
        };
        (Some(at), call)
    }

    /// Notes an outcome. `goes_on` says whether the client may continue to use a file after an operation of
    /// unknown outcome.
    fn note(
        &mut self,
        at: Option<usize>,
        call: &Call,
        outcome: &Outcome<Reply>,
        made: Option<File>,
        goes_on: bool,
    ) {
        let is_unknown = matches!(outcome, Outcome::Info { .. });
        let own = at.and_then(|at| self.own.get_mut(at));
        match (call, own, made) {
            (Call::Put { length, .. }, Some(own), Some(file)) => (own.file, own.length) = (file, *length),
            (Call::Put { path, length }, None, Some(file)) => {
                let is_log = self.made.is_multiple_of(2);
                self.own.push(Own { path: path.clone(), file, is_log, length: *length });
            }
            (Call::Copy { target, .. }, Some(own), Some(file)) => {
                let is_log = own.is_log;
                let length = own.length;
                self.own.push(Own { path: target.clone(), file, is_log, length });
            }
            (Call::Put { path, .. }, None, None) | (Call::Copy { target: path, .. }, _, None) => {
                self.left.push_back(path.clone());
            }
            (Call::Remove { .. }, Some(_), _) => drop(at.map(|at| self.own.swap_remove(at))),
            (Call::Put { .. }, Some(_), None) => self.leave(at),
            (_, Some(_), _) if is_unknown && !goes_on => self.leave(at),
            (Call::Write { offset, length, .. }, Some(own), _) => {
                own.length = own.length.max(offset + length);
            }
            (Call::Append { length, .. }, Some(own), _) => own.length += length,
            (Call::Truncate { length, .. }, Some(own), _) => own.length = *length,
            _ => {}
        }
    }

    fn leave(&mut self, at: Option<usize>) {
        let own = at.map(|at| self.own.swap_remove(at));
        self.left.extend(own.map(|own| own.path));
    }
}

/// An answer, and the file if the operation made one.
type Answer = fs::Result<(Reply, Option<File>)>;

fn split(answer: Answer) -> (Outcome<Reply>, Option<File>) {
    match answer {
        Ok((value, file)) => (Outcome::Ok { value }, file),
        Err(error) => (Outcome::of_mutation(Err(error)), None),
    }
}

async fn perform(client: &Gfs, file: &File, call: &Call, dropped: Option<Duration>) -> Answer {
    let reply = match call {
        Call::Put { path, length } => return put(client, path, *length).await,
        Call::Copy { source, target } => {
            let copy = client.copy(source, target).returning_id().await?;
            return Ok((Reply::Done, Some(client.file_by_id(copy))));
        }
        Call::Append { length, .. } => Reply::At(file.append_padded(content(*length)).await?),
        Call::Write { offset, length, closes: true, .. } => {
            let write = async {
                let mut writer = file.writer(*offset);
                writer.write_slice(&content(*length)).await?;
                writer.finish().await
            };
            let written = timeout(dropped.unwrap_or(Duration::MAX), write).await;
            written.map_err(|_| unavailable("the writer was dropped"))??;
            Reply::Done
        }
        Call::Write { offset, length, .. } => {
            file.write_at(*offset, content(*length)).await?;
            Reply::Done
        }
        Call::Truncate { length, .. } => Reply::Reported(Reported::from(&file.truncate(*length).await?)),
        Call::Sync { .. } => {
            file.flush().await?;
            Reply::Done
        }
        Call::Remove { path } => {
            client.remove(path).await?;
            Reply::Done
        }
        Call::Look { .. } | Call::Measure { .. } | Call::Rest { .. } | Call::Sums { .. } => Reply::Done,
    };
    Ok((reply, None))
}

async fn put(client: &Gfs, path: &str, length: u64) -> Answer {
    let stored = client.write(path, content(length)).await?;
    Ok((Reply::Reported(Reported::from(&stored)), Some(client.file_from_attributes(&stored)?)))
}

impl From<&Attributes> for Reported {
    fn from(attributes: &Attributes) -> Self {
        let Attributes { id, length, settled, change, .. } = attributes;
        Self { id: id.raw(), length: *length, settled: *settled, change: *change }
    }
}

/// Asks masters and replicas for all lengths after all leases have ended.
async fn finish(scene: Arc<Scene>) -> Result<()> {
    let client = scene.connect(LAST_TIMEOUT).await?;
    let root = &scene.path(ROOT);
    // Half of the runs wait until the leases expire. In the others a snapshot ends the leases at once.
    if scene.seed.is_multiple_of(2) {
        client.copy(root, scene.path(SNAPSHOT)).await?;
    } else {
        sleep(LEASES_END).await;
    }
    sleep(NOTED).await;
    let until = Instant::now() + REST_TIMEOUT;
    let files = async || client.find(root).kind(Kind::File).await;
    let mut process = scene.recorder.process();
    for found in with_retries(files).await? {
        let path = format!("{root}{}", found.path);
        let look = async { Outcome::of_read(rest(&client, &path, until).await) };
        process.perform(Call::Rest { path: path.clone() }, look).await?;
    }
    let homes = async || client.list(root).await;
    let homes = with_retries(homes).await?.into_iter().filter(|entry| entry.is_directory());
    for path in homes.map(|entry| format!("{root}/{}", entry.name)).chain([root.clone()]) {
        let look = async {
            let usage = with_retries(async || client.usage(&path).await).await;
            Outcome::of_read(usage.map(|usage| Reply::Sums { files: usage.files, bytes: usage.bytes }))
        };
        process.perform(Call::Sums { path: path.clone() }, look).await?;
    }
    Ok(())
}

/// Returns what the masters report about a file once they are sure of its length, and the lengths of its
/// replicas.
async fn rest(client: &Gfs, path: &str, until: Instant) -> fs::Result<Reply> {
    let attributes = loop {
        let attributes = with_retries(async || client.attributes(path).await).await?;
        if attributes.settled || Instant::now() > until {
            break attributes;
        }
        sleep(AGAIN).await;
    };
    let file = client.file_from_attributes(&attributes)?;
    let chunks = with_retries(async || replica_lengths(&client.admin(), &file).await).await?;
    let chunk_bytes = file.chunk_bytes().raw().into();
    Ok(Reply::Rest { reported: Reported::from(&attributes), chunk_bytes, chunks })
}

async fn replica_lengths(admin: &Admin, file: &File) -> fs::Result<Vec<Vec<u64>>> {
    let end = file.chunk_bytes().raw() - 1;
    let mut chunks = Vec::new();
    for chunk in admin.chunks(file).await? {
        if chunk.replicas.len() < chunk.goal as usize {
            return Err(unavailable(format!("replicas of chunk {} are missing", chunk.index)));
        }
        let mut lengths = Vec::new();
        for server in &chunk.replicas {
            // Read at the end of the chunk: for earlier bytes a replica may report an outdated length.
            lengths.push(admin.read_replica(&chunk, server, end, 1).await?.committed_length.into());
        }
        chunks.push(lengths);
    }
    Ok(chunks)
}
