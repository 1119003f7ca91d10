//! Creates, copies, deletes and undeletes files. Deleted files stay in the trash for only half a second. So
//! they soon become garbage, often while a copy still shares their chunks or a client asks for them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use anyhow::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_client::fs::{self, Gfs};
use gfs_client::is_unfinished;
use rand::RngExt;
use rand::seq::IteratorRandom;

use super::{LAST_TIMEOUT, Minimum, Scene, TIMEOUT, Workload, unavailable, with_retries};
use crate::check::tagged_files::Reply;
use crate::check::trash::{Call, TRASH, check};
use crate::history::outcome::Outcome;

const ROOT: &str = "/trash";
/// Maximum number of files that a client has.
const FILES_MAX: usize = 6;
/// Maximum number of deleted files that a client remembers.
const DELETED_MAX: usize = 12;

pub(super) const WORKLOAD: Workload = Workload {
    name: "trash",
    minimum: Minimum { all_per_second: 3, quiet_per_second: 3 },
    prepare: |scene| prepare(scene).boxed_local(),
    client: |scene, number| -> BoxFuture<'static, Result<()>> { client(scene, number).boxed() },
    finish: |scene| finish(scene).boxed_local(),
    check,
    tune: |shape| shape.trash = TRASH,
    ..Workload::PLAIN
};

async fn prepare(scene: Arc<Scene>) -> Result<()> {
    scene.connect(LAST_TIMEOUT).await?.create_dir(scene.path(ROOT)).parents().await?;
    Ok(())
}

async fn client(scene: Arc<Scene>, number: u64) -> Result<()> {
    let mut dice = scene.dice(number);
    let client = scene.connect(TIMEOUT).await?;
    let mut process = scene.recorder.process();
    let mut next = 0;
    // Files that certainly exist.
    let mut live: BTreeMap<u64, ()> = BTreeMap::new();
    // Deleted files, the latest last.
    let mut gone: VecDeque<u64> = VecDeque::new();
    let path = |file: u64| scene.path(&format!("{ROOT}/{number}-{file}"));
    while scene.goes_on_after(process.performed()) {
        next += 1;
        let one = live.keys().copied().choose(&mut dice);
        let choice = dice.random_range(0..12);
        // Some of these files are still in the trash, others have expired.
        let wanted = gone.iter().copied().choose(&mut dice).filter(|_| choice >= 10);
        let (call, made, left) = match (wanted, one) {
            (Some(file), _) => (Call::Undelete { path: path(file) }, Some(file), None),
            (None, Some(file)) if live.len() >= FILES_MAX || choice < 3 => {
                (Call::Remove { path: path(file) }, None, Some(file))
            }
            (None, Some(file)) if choice < 5 => {
                (Call::Copy { source: path(file), target: path(next) }, Some(next), None)
            }
            (None, Some(file)) if choice < 7 => (Call::Read { path: path(file) }, None, None),
            (None, _) => (Call::Put { path: path(next), tag: number * 1_000_000 + next }, Some(next), None),
        };
        let outcome = process.perform(call.clone(), perform(&client, call.clone()).boxed()).await?;
        if let Some(file) = left {
            live.remove(&file);
            gone.push_back(file);
            if gone.len() > DELETED_MAX {
                gone.pop_front();
            }
        }
        if let Call::Undelete { .. } = call {
            gone.retain(|file| Some(*file) != made);
        }
        if let (Some(file), Outcome::Ok { .. }) = (made, outcome) {
            live.insert(file, ());
        }
    }
    Ok(())
}

async fn perform(client: &Gfs, call: Call) -> Outcome<Reply> {
    let done = |result: fs::Result<()>| Outcome::of_mutation(result.map(|()| Reply::Done));
    match call {
        Call::Put { path, tag } => done(put(client, &path, tag).await),
        Call::Copy { source, target } => done(client.copy(source, target).await),
        Call::Remove { path } => done(client.remove(path).await),
        Call::Undelete { path } => done(client.restore(path).await),
        // A missing answer doesn't prove that the file is gone.
        Call::Read { path } => Outcome::of_mutation(read(client, &path).await.map(Reply::Tag)),
        Call::Names => Outcome::Ok { value: Reply::Names(vec![]) },
    }
}

async fn put(client: &Gfs, path: &str, tag: u64) -> fs::Result<()> {
    // Every other file is stored in one step, so that its replicas lie in packs.
    if tag.is_multiple_of(2) {
        return client.write(path, tag.to_string()).only_new().await.map(drop);
    }
    let file = client.create(path).await?;
    // If the append fails, the outcome of the whole put is unknown, because the file already exists.
    let written = file.append_padded(tag.to_string()).await;
    written.map(drop).map_err(unavailable)
}

async fn read(client: &Gfs, path: &str) -> fs::Result<Option<u64>> {
    let bytes = client.open(path).await?.read_at(0, 64).await?;
    Ok(std::str::from_utf8(&bytes).ok().and_then(|text| text.parse().ok()))
}

/// Reads every listed file.
async fn finish(scene: Arc<Scene>) -> Result<()> {
    let client = scene.connect(LAST_TIMEOUT).await?;
    let mut process = scene.recorder.process();
    let look = async {
        let entries = with_retries(async || client.list(scene.path(ROOT)).await).await;
        let names = entries.map(|all| {
            all.into_iter()
                .filter(|entry| !is_unfinished(&entry.name))
                .map(|entry| scene.path(&format!("{ROOT}/{}", entry.name)))
                .collect()
        });
        Outcome::of_mutation(names.map(Reply::Names))
    };
    let Outcome::Ok { value: Reply::Names(names) } = process.perform(Call::Names, look).await? else {
        return Ok(());
    };
    for path in names {
        let look = async {
            Outcome::of_mutation(with_retries(async || read(&client, &path).await).await.map(Reply::Tag))
        };
        process.perform(Call::Read { path: path.clone() }, look).await?;
    }
    Ok(())
}
