//! Stores, renames, links and removes small files through the SDK, often with a condition. Clients share a few names
//! in a few directories, and move on to new directories, so that each history is small enough for the search.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use gfs_client::fs::{self, Attributes, Changes, EntryId, Gfs, Replacing, Version};
use gfs_client::is_unfinished;
use gfs_proto::Environment;
use gfs_proto::path::UNFINISHED_PREFIX;
use gfs_proto::size::BLOCK_BYTES;
use rand::RngExt;
use rand::rngs::StdRng;

use super::{
    AGAIN, LAST_TIMEOUT, Minimum, Scene, TAGS_PER_CLIENT, Workload, demand, unavailable, with_retries,
};
use crate::check::files::{Action, Call, Expected, Reply, Seen, check};
use crate::history::outcome::Outcome;

const ROOT: &str = "/files";
/// Few names, so that clients conflict.
const NAMES: [&str; 4] = ["a", "b", "c", "d"];
/// Number of directories used at a time, and number of steps until clients move on to new ones.
const DIRECTORIES: u64 = 6;
const ROUND_STEPS: u64 = 400;
/// Number of files that a client stores at once. The SDK sends most of them in groups.
const BURST_FILES: u64 = 6;
const BURST_PERCENT: u32 = 6;
const LENGTHS: std::ops::Range<u64> = 8..3000;
/// Some files are sent in parts, as the gateway sends large objects.
const LONG_LENGTHS: std::ops::Range<u64> = 65_537..400_000;
const LONG_PERCENT: u32 = 6;
/// Timeout of a call. It outlasts most faults, because each unknown outcome doubles the work of the search.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The content of a refused write is collected after a minute, and the run waits for that. So only with one seed in
/// this many do writes have content that may be refused.
const WASTEFUL_ONE_IN: u64 = 4;

pub(super) const WORKLOAD: Workload = Workload {
    name: "files",
    minimum: Minimum { all_per_second: 10, quiet_per_second: 20 },
    prepare: |scene| prepare(scene, ROOT).boxed_local(),
    client: |scene, number| -> BoxFuture<'static, Result<()>> {
        let environment = scene.environment.clone();
        client(scene, number, ROOT, environment).boxed()
    },
    finish: |scene| finish(scene, ROOT).boxed_local(),
    check,
    ..Workload::PLAIN
};

/// A symbolic link to the root of the workload. Every other client goes through it. It is in the root group.
fn link_to(root: &str) -> String {
    format!("/{}-link", root.trim_start_matches('/').replace('/', "-"))
}

/// Makes the directories of a round, unless they exist.
async fn create_directories(fs: &Gfs, root: &str, first: u64) -> fs::Result<()> {
    let create = |directory| fs.create_dir(format!("{root}/{directory}")).parents().into_future();
    try_join_all((first..first + DIRECTORIES).map(create).collect::<Vec<_>>()).await.map(drop)
}

pub(super) async fn prepare(scene: Arc<Scene>, root: &str) -> Result<()> {
    let root = &scene.path(root);
    let fs = scene.connect(LAST_TIMEOUT).await?;
    create_directories(&fs, root, 0).await?;
    fs.symlink(root, link_to(root)).await?;
    Ok(())
}

pub(super) async fn client(
    scene: Arc<Scene>,
    number: u64,
    root: &str,
    environment: Environment,
) -> Result<()> {
    let fs = scene.connect_over(&environment, TIMEOUT).await?;
    let root = if number.is_multiple_of(2) { scene.path(root) } else { link_to(&scene.path(root)) };
    let mut chooser = Chooser {
        dice: scene.dice(number),
        tag: number * TAGS_PER_CLIENT,
        is_wasteful: scene.seed.is_multiple_of(WASTEFUL_ONE_IN),
        seen: BTreeMap::new(),
        own: Vec::new(),
    };
    let mut processes: Vec<_> = (0..BURST_FILES).map(|_| scene.recorder.process()).collect();
    let mut entered = 0;
    while scene.goes_on_after(processes.iter().map(|process| process.performed()).sum()) {
        let first = scene.tick() / ROUND_STEPS * DIRECTORIES;
        if entered != first {
            if create_directories(&fs, &root, first).await.is_err() {
                tokio::time::sleep(AGAIN).await;
                continue;
            }
            entered = first;
            chooser.seen.clear();
        }
        let calls = chooser.next_calls(first);
        let running = processes.iter_mut().zip(&calls).map(|(process, call)| {
            process.perform(call, perform(&fs, &root, call).map(Outcome::as_reported).boxed())
        });
        let outcomes = try_join_all(running.collect::<Vec<_>>()).await?;
        calls.iter().zip(outcomes).for_each(|(call, outcome)| chooser.learn(call, outcome));
    }
    Ok(())
}

/// Chooses the operations of one client.
struct Chooser {
    dice: StdRng,
    tag: u64,
    is_wasteful: bool,
    /// The last answer about each name of a directory. Conditions come from it, and are often outdated.
    seen: BTreeMap<(u64, String), Seen>,
    /// Files under names of their own, which the client has yet to rename.
    own: Vec<(u64, String)>,
}

impl Chooser {
    /// Operations that run at the same time, in the directories from `first` on.
    fn next_calls(&mut self, first: u64) -> Vec<Call> {
        if let Some((directory, source)) = self.own.pop() {
            let (moved, old) = (Expected::Anything, Expected::Anything);
            return vec![Call {
                directory,
                action: Action::Rename { source, target: self.name(), moved, old },
            }];
        }
        // A client begins with a burst, so that even a short run has files.
        if self.tag.is_multiple_of(TAGS_PER_CLIENT) || self.dice.random_range(0..100) < BURST_PERCENT {
            return (0..BURST_FILES).map(|_| self.new_file(first)).collect();
        }
        let directory = first + self.dice.random_range(0..DIRECTORIES);
        vec![Call { directory, action: self.action(directory) }]
    }

    fn name(&mut self) -> String {
        NAMES[self.dice.random_range(0..NAMES.len())].to_owned()
    }

    /// A file of a burst. Its name is its own, or one that other files of its group may want too.
    fn new_file(&mut self, first: u64) -> Call {
        let directory = first + self.dice.random_range(0..DIRECTORIES);
        let is_own = self.dice.random();
        let name = if is_own { format!("own-{}", self.tag) } else { self.name() };
        self.own.extend(is_own.then(|| (directory, name.clone())));
        Call { directory, action: self.write(name, Expected::Nothing, is_own || self.is_wasteful) }
    }

    fn write(&mut self, name: String, old: Expected, has_content: bool) -> Action {
        self.tag += 1;
        let lengths = if self.dice.random_range(0..100) < LONG_PERCENT { LONG_LENGTHS } else { LENGTHS };
        let length = if has_content { self.dice.random_range(lengths) } else { 0 };
        Action::Write { name, tag: self.tag, length, crc: crc32fast::hash(&content(self.tag, length)), old }
    }

    /// Half of the time, the version in which the client has last seen this name.
    fn version(&mut self, directory: u64, name: &str) -> Option<Expected> {
        let seen = self.seen.get(&(directory, name.to_owned())).filter(|_| self.dice.random())?;
        Some(Expected::Version { id: seen.id, change: seen.change })
    }

    fn action(&mut self, directory: u64) -> Action {
        let (name, other) = (self.name(), self.name());
        let version = self.version(directory, &name);
        let otherwise = if self.dice.random() { Expected::Anything } else { Expected::Nothing };
        match self.dice.random_range(0..100) {
            0..15 => {
                let old = version.unwrap_or(otherwise);
                // Only a write that replaces anything and inherits nothing is never refused.
                let is_certain = old == Expected::Anything && self.dice.random();
                self.write(name, old, is_certain || self.is_wasteful)
            }
            15..35 => {
                let moved = self.version(directory, &other).unwrap_or(Expected::Anything);
                Action::Rename { source: other, target: name, moved, old: version.unwrap_or(otherwise) }
            }
            35..47 => Action::Link { source: other, target: name },
            47..70 => match version {
                Some(Expected::Version { id, .. }) if self.dice.random() => {
                    Action::Remove { name, old: Expected::Id(id) }
                }
                _ => Action::Remove { name, old: version.unwrap_or(Expected::Anything) },
            },
            70..77 => Action::Look { name },
            77..88 => Action::Read { name },
            _ => Action::List {},
        }
    }

    fn learn(&mut self, call: &Call, outcome: Outcome<Reply>) {
        if let Outcome::Ok { value } = outcome {
            self.seen.extend(value.into_iter().map(|seen| ((call.directory, seen.name.clone()), seen)));
        }
    }
}

fn content(tag: u64, length: u64) -> Vec<u8> {
    // A period of nine bytes, so that no two blocks are equal.
    let period = tag.to_le_bytes().into_iter().chain([1]);
    period.cycle().take(usize::try_from(length).unwrap_or_default()).collect()
}

fn version(id: u64, change: u64) -> fs::Result<Version> {
    format!("{id}-{change}").parse()
}

fn replacing(old: Expected) -> fs::Result<Replacing> {
    Ok(match old {
        Expected::Nothing => Replacing::Nothing,
        Expected::Version { id, change } => Replacing::Unchanged(version(id, change)?),
        Expected::Anything | Expected::Id(_) => Replacing::Anything,
    })
}

/// As the gateway stores a PUT. `None` if nothing was changed.
async fn try_write_as_draft(
    fs: &Gfs,
    path: &str,
    content: &[u8],
    old: Expected,
) -> fs::Result<Option<Attributes>> {
    let store = async {
        let mut writer = fs.begin_draft(path, content.len() as u64).await?;
        for part in content.chunks(BLOCK_BYTES as usize) {
            writer = writer.send(part.to_vec().into()).await?;
        }
        writer.finish().await
    };
    match store.await {
        Some(draft) => fs.publish_draft(&draft, path, replacing(old)?, Changes::new()).await,
        None => Ok(None),
    }
}

/// As the gateway stores parallel parts: the last one first, so that the others fill a hole. `None` if nothing was changed.
async fn try_write_backwards(
    fs: &Gfs,
    (hidden, path): (&str, &str),
    content: &[u8],
    old: Expected,
) -> fs::Result<Option<Attributes>> {
    const PART_BYTES: usize = 2 * BLOCK_BYTES as usize;
    let fill = async {
        let file = fs.create(hidden).await?;
        for (index, part) in content.chunks(PART_BYTES).enumerate().rev() {
            file.write_at((index * PART_BYTES) as u64, part).await?;
        }
        fs::Result::<()>::Ok(())
    };
    let rename = fs.rename(hidden, path).final_length(content.len() as u64);
    let renamed = match (fill.await, replacing(old)?) {
        (Err(_), _) => Ok(None),
        (Ok(()), Replacing::Nothing) => rename.await.map(Some),
        (Ok(()), Replacing::Anything) => rename.replace().await.map(Some),
        (Ok(()), Replacing::Unchanged(seen)) => rename.replace_if_unchanged(seen).await.map(Some),
    };
    if !matches!(renamed, Ok(Some(_))) {
        fs.remove(hidden).forever().await.ok();
    }
    renamed
}

async fn perform(fs: &Gfs, root: &str, call: &Call) -> fs::Result<Reply> {
    let directory = format!("{root}/{}", call.directory);
    let path = |name: &str| format!("{directory}/{name}");
    let attributes = match &call.action {
        Action::Write { name, tag, length, old, .. } => {
            let content = content(*tag, *length);
            let in_parts = if !LONG_LENGTHS.contains(length) {
                None
            } else if tag.is_multiple_of(2) {
                try_write_as_draft(fs, &path(name), &content, *old).await?
            } else {
                let hidden = path(&format!("{UNFINISHED_PREFIX}{tag:016x}"));
                try_write_backwards(fs, (&hidden, &path(name)), &content, *old).await?
            };
            if let Some(file) = in_parts {
                return Ok(vec![seen(file)]);
            }
            let write = fs.write(path(name), content);
            match *old {
                Expected::Nothing => write.only_new().await?,
                Expected::Version { id, change } => write.if_unchanged(version(id, change)?).await?,
                // An empty file inherits the attributes of the old one, which takes several requests.
                Expected::Anything | Expected::Id(_) if *length > 0 => write.fresh().await?,
                Expected::Anything | Expected::Id(_) => write.await?,
            }
        }
        Action::Rename { source, target, moved, old } => {
            let mut rename = fs.rename(path(source), path(target));
            if let Expected::Version { id, change } = *moved {
                rename = rename.if_unchanged(version(id, change)?);
            }
            match *old {
                Expected::Nothing => rename.await?,
                Expected::Version { id, change } => rename.replace_if_unchanged(version(id, change)?).await?,
                Expected::Anything | Expected::Id(_) => rename.replace().await?,
            }
        }
        Action::Link { source, target } => fs.hard_link(path(source), path(target)).await?,
        Action::Remove { name, old } => {
            let remove = fs.remove(path(name));
            match *old {
                Expected::Id(id) => remove.if_id(EntryId::from_raw(id)).await?,
                Expected::Version { id, change } => remove.if_unchanged(version(id, change)?).await?,
                Expected::Anything | Expected::Nothing => remove.await?,
            }
            return Ok(Vec::new());
        }
        Action::Look { name } => fs.attributes(path(name)).await?,
        Action::Read { name } => {
            let (file, attributes) = fs.open_with_attributes(path(name), &[]).await?;
            // The file may have lost its name and expired since, so a failure says nothing about the name.
            let bytes = file.read().await.map_err(unavailable)?;
            return Ok(vec![Seen { crc: Some(crc32fast::hash(&bytes)), ..seen(attributes) }]);
        }
        Action::List {} => {
            let files = fs.list(&directory).await?.into_iter().filter(|file| !is_unfinished(&file.name));
            return Ok(files.map(seen).collect());
        }
    };
    Ok(vec![seen(attributes)])
}

fn seen(Attributes { name, id, change, links, length, .. }: Attributes) -> Seen {
    Seen { name, id: id.raw(), change, links, length, crc: None }
}

/// Lists every directory, and reads every file.
pub(super) async fn finish(scene: Arc<Scene>, root: &str) -> Result<()> {
    let root = &scene.path(root);
    let fs = scene.connect(LAST_TIMEOUT).await?;
    let mut process = scene.recorder.process();
    for directory in with_retries(async || fs.list(root).await).await? {
        let directory = directory.name.parse()?;
        let mut calls = vec![Call { directory, action: Action::List {} }];
        while let Some(call) = calls.pop() {
            let look = with_retries(async || perform(&fs, root, &call).await).map(Outcome::as_reported);
            let outcome = process.perform(&call, look.boxed_local()).await?;
            demand(&outcome, &format!("{call:?}"))?;
            if let (Action::List {}, Outcome::Ok { value }) = (call.action, outcome) {
                calls.extend(
                    value
                        .into_iter()
                        .map(|Seen { name, .. }| Call { directory, action: Action::Read { name } }),
                );
            }
        }
    }
    Ok(())
}
