//! Clients make shared files longer in all ways at once, across the borders of chunks, and take snapshots meanwhile.
//!
//! They move to a new directory in each round, so that the files stay small enough to read every snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::FutureExt;
use futures::future::{BoxFuture, try_join};
use gfs_client::fs::{self, ErrorKind, File, Gfs};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::sync::Notify;

use super::interfaces::check_can_map;
use super::{AGAIN, LAST_TIMEOUT, Minimum, Scene, TAGS_PER_CLIENT, TIMEOUT, Workload, pages, with_retries};
use crate::check::ends::{Call, Content, FileId, HEAD_BYTES, NAMES, Reply, Way, check, record};
use crate::check::interfaces::Interface;
use crate::check::pages::{CHUNK_BYTES as SMALL_CHUNK_BYTES, Call as PagesCall, FILE_BYTES};
use crate::history::outcome::Outcome;
use crate::history::recorder::Process;
use crate::interfaces::{self, CROSSING, Interfaces};

/// The default of the product.
const LARGE_CHUNK_BYTES: u64 = 64 << 20;
/// Operations in a round, of all clients. Files with large chunks take long to read, so there are fewer of them.
const ROUND_OPERATIONS: u64 = 240;
const LONG_ROUND_OPERATIONS: u64 = 2400;
const SNAPSHOTS_PER_ROUND: u64 = 3;
/// The directory of every other round has this many more entries, which makes its snapshots large.
const BALLAST_ENTRIES: u32 = 512;
/// Extensions go to just before the end of a chunk: of the first one, or of any within this length.
const JUMPS_BYTES_MAX: u64 = 2 << 20;
const SMALL_BYTES: std::ops::Range<usize> = HEAD_BYTES + 1..2000;
const LARGE_BYTES: std::ops::Range<usize> = 10_000..60_000;
const RACING_BYTES: std::ops::Range<u64> = 1..6000;
/// The probability that a client with a mount calls [`cross_border`] after one of its operations.
const CROSSING_SHARE: f64 = 0.08;
/// How many bytes of the record of [`cross_border`] lie on each side of the chunk border. So few that it fits in one packet.
const HALF_BYTES: std::ops::Range<usize> = HEAD_BYTES..400;
/// How long the second client of [`cross_border`] waits for the mount's append before it appends too.
const TAKEOVER_WAIT: Duration = Duration::from_secs(2);
const MOUNT_WAYS: [Way; 6] =
    [Way::Close, Way::Fsync, Way::Fdatasync, Way::SyncFlag, Way::DataSyncFlag, Way::Direct];

pub(super) const WORKLOAD: Workload = Workload {
    name: "ends",
    minimum: Minimum { all_per_second: 3, quiet_per_second: 5 },
    prepare: |scene| prepare(scene).boxed_local(),
    client: |scene, number| -> BoxFuture<'static, Result<()>> { client(scene, number).boxed() },
    finish: |scene| finish(scene).boxed_local(),
    check,
    tune: |shape| shape.chunk_bytes = SMALL_CHUNK_BYTES,
    ..Workload::PLAIN
};

pub(super) const LARGE: Workload =
    Workload { name: "large-ends", tune: |shape| shape.chunk_bytes = LARGE_CHUNK_BYTES, ..WORKLOAD };

/// Two of three clients use mounts, and the others also use commands. All of them also overwrite [`pages`].
pub(super) const MOUNTED: Workload = Workload { name: "mounted-ends", uses_interfaces: true, ..WORKLOAD };

/// The path of an entry of the workload.
fn path(scene: &Scene, name: &str) -> String {
    let root = if scene.interfaces.is_some() { interfaces::ROOT } else { "/ends" };
    scene.path(format!("{root}/{name}").trim_end_matches('/'))
}

fn name_of(file: FileId) -> String {
    format!("{}/{}", file.round, NAMES[file.name])
}

async fn prepare(scene: Arc<Scene>) -> Result<()> {
    let client = scene.connect(LAST_TIMEOUT).await?;
    make_templates(&client, &path(&scene, ""), BALLAST_ENTRIES).await?;
    if scene.interfaces.is_some() {
        check_can_map()?;
        for number in 0..pages::FILES_PER_ROUND {
            for template in ["even", "odd"] {
                client.create(path(&scene, &pages::name_of(template, number))).await?;
            }
        }
    }
    Ok(())
}

/// Makes the directories `even` and `odd`, of which each round is a copy. Only `odd` has the ballast.
pub(super) async fn make_templates(client: &Gfs, parent: &str, ballast_entries: u32) -> Result<()> {
    let at = |name: &str| format!("{parent}/{name}");
    client.create_dir(at("even/middle")).parents().await?;
    for name in NAMES {
        client.create(at(&format!("even/{name}"))).await?;
    }
    client.copy(at("even"), at("odd")).await?;
    for doubling in 0..ballast_entries.ilog2() {
        client.copy(at("odd/middle"), at("half")).await?;
        client.rename(at("half"), at(&format!("odd/middle/{doubling}"))).await?;
    }
    Ok(())
}

/// Opens the files of a round, which the first client makes.
async fn open_round(scene: &Scene, client: &Gfs, round: u64) -> fs::Result<Vec<File>> {
    let template = if round.is_multiple_of(2) { "even" } else { "odd" };
    match client.copy(path(scene, template), path(scene, &round.to_string())).await {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut files = Vec::new();
    for name in 0..NAMES.len() {
        files.push(client.open(path(scene, &name_of(FileId { round, name }))).await?);
    }
    Ok(files)
}

async fn client(scene: Arc<Scene>, number: u64) -> Result<()> {
    let client = scene.connect(TIMEOUT).await?;
    let chunk_bytes = u64::from(client.chunk_bytes().raw());
    let operations = if chunk_bytes > JUMPS_BYTES_MAX { LONG_ROUND_OPERATIONS } else { ROUND_OPERATIONS };
    let mount = scene.interfaces.as_deref().zip(interfaces::mount_of_client(number));
    let patient = if mount.is_some() { Some(scene.connect(LAST_TIMEOUT).await?) } else { None };
    let mut chooser = Chooser {
        dice: scene.dice(number),
        tag: number * TAGS_PER_CLIENT,
        chunk_bytes,
        is_mount: mount.is_some(),
        has_synced_mount: mount.is_some_and(|(all, mount)| all.syncs_each_write(mount)),
        has_interfaces: scene.interfaces.is_some(),
        seen: BTreeMap::new(),
        fresh: None,
    };
    let mut process = scene.recorder.process();
    let (mut open, mut files) = (None, Vec::new());
    let mut earlier = None;
    while scene.goes_on_after(process.performed()) {
        scene.rest().await;
        let tick = scene.tick();
        let round = tick / operations;
        if open != Some(round) {
            let Ok(opened) = open_round(&scene, &client, round).await else {
                tokio::time::sleep(AGAIN).await;
                continue;
            };
            (earlier, open, files) = (open, Some(round), opened);
        }
        let between_snapshots = operations / SNAPSHOTS_PER_ROUND;
        let name = chooser.dice.random_range(0..NAMES.len());
        let file = FileId { round, name: chooser.fresh.map_or(name, |fresh| fresh.name) };
        let call = match tick % between_snapshots == between_snapshots / 2 {
            true => Call::Snapshot { round, tag: tick },
            false => chooser.next_call(file, pages::Turn::at(tick, operations)?),
        };
        let name =
            if let Call::Pages(call) = &call { pages::name_of(round, call.file.name) } else { name_of(file) };
        let perform = match (call.way(), mount, &scene.interfaces) {
            (Some(_), Some((all, mount)), _) => all.change(mount, name, call.clone()).boxed(),
            (Some(Way::Command), _, Some(all)) => {
                through_command(all, path(&scene, &name), &call).map(Outcome::unless_unknown).boxed()
            }
            _ => through_sdk(&scene, &client, &files[file.name], &call).boxed(),
        };
        match process.perform(call.clone(), perform).await? {
            Outcome::Ok { value: Reply::At(seen) | Reply::Length(seen) } => {
                chooser.seen.insert(file, seen);
                chooser.fresh = matches!(call, Call::Length { .. }).then_some(file);
            }
            Outcome::Ok { .. } => {}
            Outcome::Fail { .. } | Outcome::Info { .. } => tokio::time::sleep(AGAIN).await,
        }
        if let (Some(mount), Some(patient), Some(round)) = (mount, &patient, earlier)
            && chooser.fresh.is_none()
            && scene.goes_on_after(process.performed())
            && chooser.dice.random_bool(CROSSING_SHARE)
        {
            let file = FileId { round, name: chooser.dice.random_range(0..NAMES.len()) };
            cross_border(&scene, patient, mount, &mut process, &mut chooser, file).await?;
        }
    }
    Ok(())
}

/// Appends across the next chunk border through a mount. When that ends or hangs, `client` appends too, as after a failover.
/// Its timeout must be long enough to outwait a silent mount.
///
/// The file is of an earlier round: few others race for its border, and no snapshot ends the lease of a write that is under way.
async fn cross_border(
    scene: &Scene,
    client: &Gfs,
    (all, mount): (&Interfaces, Interface),
    process: &mut Process<'_>,
    chooser: &mut Chooser,
    file: FileId,
) -> Result<()> {
    let Ok(open) = client.open(path(scene, &name_of(file))).await else { return Ok(()) };
    let call = Call::Length { file };
    let outcome = process.perform(call.clone(), through_sdk(scene, client, &open, &call)).await?;
    let Outcome::Ok { value: Reply::Length(seen) } = outcome else { return Ok(()) };
    let [before, behind] = [(); 2].map(|()| chooser.dice.random_range(HALF_BYTES));
    let length = (seen + before as u64).next_multiple_of(chooser.chunk_bytes) - before as u64;
    let call = Call::Extend { file, length, way: Way::Sdk };
    process.perform(call.clone(), through_sdk(scene, client, &open, &call)).await?;

    chooser.tag += 2;
    let (tag, way, length) = (chooser.tag, chooser.next_way(), chooser.dice.random_range(SMALL_BYTES));
    let crossing = Call::Append { file, tag: (tag - 1) | CROSSING, length: before + behind, way };
    let next = Call::Append { file, tag, length, way: Way::Sdk };
    let (ended, mut other) = (Notify::new(), scene.recorder.process());
    let cross = process.perform(crossing.clone(), all.change(mount, name_of(file), crossing).boxed());
    let take_over = async {
        tokio::time::timeout(TAKEOVER_WAIT, ended.notified()).await.ok();
        other.perform(next.clone(), through_sdk(scene, client, &open, &next)).await
    };
    try_join(cross.inspect(|_| ended.notify_one()), take_over).await.map(drop)
}

struct Chooser {
    dice: StdRng,
    tag: u64,
    chunk_bytes: u64,
    is_mount: bool,
    has_synced_mount: bool,
    has_interfaces: bool,
    /// The lengths that this client has seen last.
    seen: BTreeMap<FileId, u64>,
    /// The file whose length the last call has returned.
    fresh: Option<FileId>,
}

impl Chooser {
    fn next_way(&mut self) -> Way {
        let way = MOUNT_WAYS.choose(&mut self.dice).copied().filter(|_| self.is_mount).unwrap_or(Way::Sdk);
        if self.has_synced_mount && self.dice.random() { Way::SyncMount } else { way }
    }

    fn next_call(&mut self, file: FileId, turn: pages::Turn) -> Call {
        let way = self.next_way();
        let seen = self.seen.get(&file).copied().unwrap_or(0);
        let border = (seen + 1).next_multiple_of(self.chunk_bytes).min(JUMPS_BYTES_MAX.max(self.chunk_bytes));
        let lengths = if self.dice.random_bool(0.15) { LARGE_BYTES } else { SMALL_BYTES };
        let length = self.dice.random_range(lengths);
        self.tag += 1;
        if self.fresh.take() == Some(file) {
            // The next appends of others race with this call for the same bytes.
            return Call::Extend { file, length: seen + self.dice.random_range(RACING_BYTES), way };
        }
        if self.has_interfaces
            && let Some(call) = turn.choose(&mut self.dice, self.tag, way)
        {
            return Call::Pages(call);
        }
        match self.dice.random_range(0..100) {
            0..3 => Call::Extend { file, length: border - length as u64, way },
            // Others have often passed this length by now.
            3..13 => Call::Extend { file, length: seen + length as u64, way },
            13..28 => Call::Length { file },
            28..45 if !self.is_mount => Call::Append { file, tag: self.tag, length, way: Way::Padded },
            45..55 if !self.is_mount && self.has_interfaces => {
                Call::Append { file, tag: self.tag, length, way: Way::Command }
            }
            _ => Call::Append { file, tag: self.tag, length, way },
        }
    }
}

/// Appends a record, or sets the length of a file of pages.
async fn through_command(all: &Interfaces, path: String, call: &Call) -> Result<Reply> {
    if let Call::Append { tag, length, .. } = *call {
        let offset = all.commands.run(&["append", &path], &record(tag, length)).await?;
        return Ok(Reply::At(String::from_utf8(offset)?.trim().parse()?));
    }
    all.commands.run(&["truncate", "--size", &FILE_BYTES.to_string(), &path], &[]).await.map(|_| Reply::Done)
}

async fn through_sdk(scene: &Scene, client: &Gfs, file: &File, call: &Call) -> Outcome<Reply> {
    Outcome::as_reported(match *call {
        Call::Append { tag, length, way: Way::Padded, .. } => {
            file.append_padded(record(tag, length)).await.map(Reply::At)
        }
        Call::Append { tag, length, .. } => file.append(record(tag, length)).await.map(Reply::At),
        Call::Extend { length, .. } => file.extend(length).await.map(|_| Reply::Done),
        Call::Snapshot { round, tag } => {
            let (source, target) = (round.to_string(), format!("{round}-{tag}"));
            client.copy(path(scene, &source), path(scene, &target)).await.map(|()| Reply::Done)
        }
        Call::Pages(PagesCall { file, change, .. }) => {
            let path = path(scene, &pages::name_of(file.round, file.name));
            pages::through_sdk(client, path, change).await.map(|()| Reply::Done)
        }
        Call::Length { .. } | Call::Content { .. } | Call::PagesContent { .. } => {
            file.len().await.map(Reply::Length)
        }
    })
}

/// Reads the snapshots before their sources, because an append without an answer may still arrive.
async fn finish(scene: Arc<Scene>) -> Result<()> {
    let client = scene.connect(LAST_TIMEOUT).await?;
    let mut directories = Vec::new();
    for entry in with_retries(async || client.list(path(&scene, "")).await).await? {
        let (round, snapshot) = entry.name.split_once('-').unwrap_or((&entry.name, ""));
        if let Ok(round) = round.parse::<u64>() {
            directories.push((snapshot.parse().ok(), round, entry.name.clone()));
        }
    }
    directories.sort_by_key(|(snapshot, ..)| std::cmp::Reverse(*snapshot));
    let mut process = scene.recorder.process();
    for (snapshot, round, directory) in directories {
        for (name, text) in NAMES.iter().enumerate() {
            let path = path(&scene, &format!("{directory}/{text}"));
            let bytes = with_retries(async || client.read(&path).await).await.context(path.clone())?;
            let mut content = Content::scan(&bytes, client.chunk_bytes().raw().into());
            if scene.interfaces.is_some() {
                content.modified =
                    Some(with_retries(async || client.attributes(&path).await).await?.modified);
            }
            let value = Reply::Content(content);
            let call = Call::Content { file: FileId { round, name }, snapshot };
            process.perform(call, async { Outcome::Ok { value } }).await?;
        }
        for name in (0..pages::FILES_PER_ROUND).filter(|_| scene.interfaces.is_some() && snapshot.is_none()) {
            let path = path(&scene, &pages::name_of(round, name));
            let bytes = with_retries(async || client.read(&path).await).await.context(path.clone())?;
            let value = Reply::Content(Content::scan(&bytes, SMALL_CHUNK_BYTES));
            process
                .perform(Call::PagesContent { file: FileId { round, name } }, async { Outcome::Ok { value } })
                .await?;
        }
    }
    Ok(())
}
