//! Changes names on both sides of the borders of volumes, while volumes are created and removed.
//!
//! Each round has a tree of two halves. `/near` is in the root group, and `/far` in a volume that lasts for the whole
//! run. The first client creates a volume at [`SPOT`] in `/near`, removes it, and begins the next round. The others use
//! the SDK, and often go through a link that leads to another group. Links never change, because such a path is resolved
//! in two steps.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::FutureExt;
use gfs_client::fs::{self, Attributes, Gfs};
use gfs_proto::leader::{Master, MasterChannel};
use gfs_proto::pb;
use gfs_proto::volume::{Group, VOLUMES_MAX, VolumeState};
use gfs_tests::{LoneMaster, LoneMasters};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::time::sleep;

use super::{
    AGAIN, LAST_TIMEOUT, Minimum, STANDING_VOLUMES_MAX, Scene, TIMEOUT, Workload, demand, with_retries,
};
use crate::check::namespace_model::{Call as Names, Entry, Reply};
use crate::check::volumes::{Action, Call, FAR, NEAR, SPOT, check};
use crate::history::outcome::{Outcome, Refusal};
use crate::history::recorder::Process;

/// The directory of this workload, in the root group and in the first volume.
const ROOT: &str = "/volumes";
/// Few names, so that clients conflict.
const NAMES: [&str; 3] = ["a", "b", "c"];
/// Longer than most faults, because each unknown outcome doubles the search.
const CALL_TIMEOUT: Duration = Duration::from_secs(25);
/// Pause after each operation, so that a round stays small enough for the search.
const THINK_MS: std::ops::Range<u64> = 0..30;
/// A round that has this many operations waits for a fault to end. Its clients then pause for longer.
const ROUND_OPERATIONS: u64 = 1000;
const LONG_THINK_MS: std::ops::Range<u64> = 100..400;
/// How many operations the clients do before a volume is created, while it exists, and after its removal.
const STAGE_OPERATIONS: std::ops::Range<u64> = 30..200;
/// Time limit for creating or removing a volume, with all attempts.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);
/// Numbers of volumes are never reused. Later rounds have no volume of their own.
const ROUNDS_WITH_VOLUME: u64 = VOLUMES_MAX as u64 - STANDING_VOLUMES_MAX as u64;

pub(super) const WORKLOAD: Workload = Workload {
    name: "volumes",
    minimum: Minimum { all_per_second: 5, quiet_per_second: 5 },
    prepare: |scene| prepare(scene).boxed_local(),
    client: |scene, number| match number {
        0 => change_volumes(scene).boxed(),
        _ => change_names(scene, number).boxed(),
    },
    finish: |scene| finish(scene).boxed_local(),
    check,
    writes_chunks: false,
    makes_volumes: true,
    ..Workload::PLAIN
};

/// What the clients share.
pub(crate) struct Rounds {
    masters: LoneMasters,
    current: AtomicU64,
    /// Operations that were begun in the current round.
    operations: AtomicU64,
    /// Set while a volume is created or removed. Both need an empty directory.
    makes_room: AtomicBool,
}

impl Rounds {
    pub(crate) fn new(masters: LoneMasters) -> Self {
        Self { masters, current: 0.into(), operations: 0.into(), makes_room: false.into() }
    }
}

/// A connection, and the real paths of the trees.
struct Client {
    fs: Gfs,
    rounds: Arc<Rounds>,
    /// [`ROOT`] in the first volume.
    far_root: String,
}

impl Client {
    async fn connect(scene: &Scene, timeout: Duration) -> Result<Self> {
        let home = scene.homes.first().context("the workload needs a volume")?;
        Ok(Self {
            fs: scene.connect(timeout).await?,
            rounds: scene.rounds.clone().context("the workload needs to start masters")?,
            far_root: format!("{}{ROOT}", home.volume.path),
        })
    }

    /// Where a path of the history is. Both directories of the workload have `link-near` and `link-far`.
    fn real_path(&self, call: &Call, path: &str) -> String {
        let (half, below) = match path.strip_prefix(NEAR) {
            Some(below) => ("near", below),
            None => ("far", path.strip_prefix(FAR).unwrap_or(path)),
        };
        let (own, other) = if half == "near" { (ROOT, &*self.far_root) } else { (&*self.far_root, ROOT) };
        let round = call.round;
        match call.route {
            0 => format!("{own}/{half}/{round}{below}"),
            1 => format!("{own}/link-{half}/{round}{below}"),
            _ => format!("{other}/link-{half}/{round}{below}"),
        }
    }

    async fn perform(&self, process: &mut Process<'_>, call: Call) -> Result<Outcome<Reply>> {
        process.perform(call.clone(), self.ask(&call).map(Outcome::as_reported).boxed()).await
    }

    async fn ask(&self, call: &Call) -> fs::Result<Reply> {
        let fs = &self.fs;
        let real = |path: &String| self.real_path(call, path);
        let found = match &call.action {
            Action::Names(Names::Mkdir { path }) => vec![fs.create_dir(real(path)).await?],
            Action::Names(Names::Create { path }) => {
                let id = fs.create(real(path)).await?.id().raw();
                return Ok(Reply {
                    rev: 0,
                    entries: vec![Entry { name: String::new(), id, directory: false }],
                });
            }
            Action::Names(Names::Delete { path, recursive }) => {
                // A volume with entries in its trash can't be removed.
                let remove = fs.remove(real(path)).forever();
                if *recursive { remove.recursive() } else { remove }.await?;
                Vec::new()
            }
            Action::Names(Names::Rename { source, target, .. }) => {
                fs.rename(real(source), real(target)).await?;
                Vec::new()
            }
            Action::Names(Names::Stat { path, .. }) => vec![fs.attributes(real(path)).await?],
            Action::Names(Names::List { path, .. }) => fs.list(real(path)).await?,
            Action::Names(Names::Snapshot { .. } | Names::Undelete { .. })
            | Action::AddVolume
            | Action::RemoveVolume => {
                return Err(gfs_proto::Error::bad_argument("the workload draws no such call").into());
            }
        };
        Ok(Reply { rev: 0, entries: found.into_iter().map(entry).collect() })
    }
}

fn entry(attributes: Attributes) -> Entry {
    Entry { id: attributes.id.raw(), directory: attributes.is_directory(), name: attributes.name }
}

fn direct(round: u64, names: Names) -> Call {
    Call { round, route: 0, action: Action::Names(names) }
}

async fn prepare(scene: Arc<Scene>) -> Result<()> {
    let Client { fs, far_root, .. } = Client::connect(&scene, LAST_TIMEOUT).await?;
    fs.create_dir(format!("{ROOT}/near")).parents().await?;
    fs.create_dir(format!("{far_root}/far")).parents().await?;
    fs.symlink("near", format!("{ROOT}/link-near")).await?;
    fs.symlink(&format!("{far_root}/far"), format!("{ROOT}/link-far")).await?;
    fs.symlink(&format!("../..{ROOT}/near"), format!("{far_root}/link-near")).await?;
    fs.symlink("far", format!("{far_root}/link-far")).await?;
    Ok(())
}

async fn change_names(scene: Arc<Scene>, number: u64) -> Result<()> {
    let mut dice = scene.dice(number);
    let mut client = Client::connect(&scene, CALL_TIMEOUT).await?;
    let rounds = client.rounds.clone();
    let mut process = scene.recorder.process();
    let mut entered = None;
    while scene.goes_on_after(process.performed()) {
        let round = rounds.current.load(Ordering::Relaxed);
        if entered.replace(round) != Some(round) {
            for half in [NEAR, FAR] {
                client.perform(&mut process, direct(round, Names::Mkdir { path: half.into() })).await?;
            }
        }
        // New connections have the present list of volumes, and old ones an outdated one.
        if number == 1
            && dice.random_ratio(1, 20)
            && let Ok(new) = Client::connect(&scene, CALL_TIMEOUT).await
        {
            client = new;
        }

        let names = draw(&mut dice, rounds.makes_room.load(Ordering::Relaxed));
        let call = Call { round, route: dice.random_range(0..3), action: Action::Names(names) };
        client.perform(&mut process, call).await?;
        let is_full = rounds.operations.fetch_add(1, Ordering::Relaxed) > ROUND_OPERATIONS;
        let think_ms = dice.random_range(if is_full { LONG_THINK_MS } else { THINK_MS });
        sleep(Duration::from_millis(think_ms)).await;
    }
    Ok(())
}

fn parent_of(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(parent, _)| parent)
}

/// A name in one of the directories around the borders.
fn draw_path(dice: &mut StdRng) -> String {
    let directory = [SPOT, SPOT, SPOT, parent_of(SPOT), NEAR, FAR].choose(dice).copied().unwrap_or(SPOT);
    let depth = if dice.random_ratio(1, 5) { 2 } else { 1 };
    let names = (0..depth).map(|_| NAMES.choose(dice).copied().unwrap_or("a"));
    format!("{directory}/{}", names.collect::<Vec<_>>().join("/"))
}

fn draw(dice: &mut StdRng, makes_room: bool) -> Names {
    let path = draw_path(dice);
    let choice = dice.random_range(0..100);
    // Some new names still race with the change of the volume.
    if makes_room && choice < 50 && !dice.random_ratio(1, 10) {
        return Names::Delete { path, recursive: true };
    }
    match choice {
        0..7 => Names::Mkdir { path: parent_of(&path).to_owned() },
        7..20 => Names::Mkdir { path },
        20..30 => Names::Create { path },
        30..50 => match draw_path(dice) {
            target if target == path => Names::Stat { path, stale: None },
            target => Names::Rename { source: path, target, replace: false },
        },
        50..65 => Names::Delete { path, recursive: dice.random() },
        65..80 => Names::Stat { path, stale: None },
        _ => Names::List { path: parent_of(&path).to_owned(), stale: None },
    }
}

/// Creates and removes one volume after the other. A volume that exists when the time is over is still removed.
async fn change_volumes(scene: Arc<Scene>) -> Result<()> {
    let mut dice = scene.dice(0);
    let client = Client::connect(&scene, CALL_TIMEOUT).await?;
    let rounds = client.rounds.clone();
    let operator =
        Operator { scene: &scene, client, root: MasterChannel::new(&scene.environment, &scene.masters)? };
    let mut process = scene.recorder.process();
    while scene.goes_on_after(process.performed()) {
        let round = rounds.current.load(Ordering::Relaxed);
        operator.let_clients_work(&mut dice).await;
        if round < ROUNDS_WITH_VOLUME {
            Box::pin(operator.add_and_remove_volume(round, &mut process, &mut dice)).await?;
        }
        rounds.operations.store(0, Ordering::Relaxed);
        rounds.current.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// The client that changes volumes.
struct Operator<'a> {
    scene: &'a Scene,
    client: Client,
    root: MasterChannel,
}

impl Operator<'_> {
    async fn let_clients_work(&self, dice: &mut StdRng) {
        let done = || self.client.rounds.operations.load(Ordering::Relaxed);
        let wanted = done() + dice.random_range(STAGE_OPERATIONS);
        let until = Instant::now() + TIMEOUT;
        while done() < wanted && self.scene.goes_on() && Instant::now() < until {
            sleep(AGAIN).await;
        }
    }

    async fn add_and_remove_volume(
        &self,
        round: u64,
        process: &mut Process<'_>,
        dice: &mut StdRng,
    ) -> Result<()> {
        let call = |action| Call { round, route: 0, action };
        let path = self.client.real_path(&call(Action::AddVolume), SPOT);
        let mut master = self.client.rounds.masters.prepare(&format!("round-{round}"), &path)?;
        let outcome = |result: Result<Reply>| match result {
            Ok(value) => Outcome::Ok { value },
            Err(error) => Outcome::Info { reason: format!("{error:#}") },
        };

        let add = self.repeat_change(round, &path, &mut master, VolumeState::Serving);
        let added = process.record(call(Action::AddVolume), add.map(outcome).boxed()).await?;
        demand(&added, "creating a volume")?;
        self.let_clients_work(dice).await;
        if dice.random_ratio(1, 4) {
            master.kill()?;
        }

        let remove = self.repeat_change(round, &path, &mut master, VolumeState::Removed);
        let removed = process.record(call(Action::RemoveVolume), remove.map(outcome).boxed()).await?;
        demand(&removed, "removing a volume")?;
        // Clients with an old list find either a volume that refuses, or no master at all.
        if dice.random() {
            master.kill()?;
        }
        self.let_clients_work(dice).await;
        master.kill()
    }

    /// Tries until the volume is listed in this state. All attempts are one operation, which is never refused.
    async fn repeat_change(
        &self,
        round: u64,
        path: &str,
        master: &mut LoneMaster,
        wanted: VolumeState,
    ) -> Result<Reply> {
        let makes_room = &self.client.rounds.makes_room;
        makes_room.store(true, Ordering::Relaxed);
        let until = Instant::now() + CHANGE_TIMEOUT;
        let mut last = String::new();
        while Instant::now() < until {
            master.keep_running()?;
            match self.try_change(round, path, wanted).await {
                Ok(group) => {
                    makes_room.store(false, Ordering::Relaxed);
                    let top = Entry { name: String::new(), id: group.top_directory().raw(), directory: true };
                    return Ok(Reply { rev: 0, entries: vec![top] });
                }
                Err(error) => last = format!("{error:#}"),
            }
            sleep(AGAIN).await;
        }
        bail!("{path} is not {} after {CHANGE_TIMEOUT:?}: {last}", wanted.name())
    }

    async fn try_change(&self, round: u64, path: &str, wanted: VolumeState) -> Result<Group> {
        let list = |master: Master| async move {
            Ok(master.volumes().list(pb::ListVolumesRequest {}).await?.into_inner())
        };
        let volumes = self.root.call(TIMEOUT, list).await?.volumes;
        let Some(listed) = volumes.into_iter().find(|volume| volume.path == path) else {
            self.make_room(round).await?;
            bail!("it is not listed");
        };
        let group = Group::from_number(listed.number).context("the volume has no number")?;
        if listed.state() == wanted {
            return Ok(group);
        }
        ensure!(wanted == VolumeState::Removed, "it is {}", listed.state().name());
        self.make_room(round).await?;
        let request = pb::RemoveVolumeRequest { volume: listed.number, lost: false };
        let remove = |master: Master| async move { Ok(master.volumes().remove(request).await?) };
        self.root.call(TIMEOUT, remove).await?;
        Ok(group)
    }

    /// Removes what is in the way of a change of the volume. The other clients may have ended.
    async fn make_room(&self, round: u64) -> Result<()> {
        let mut process = self.scene.recorder.process();
        let mut perform = async |names| self.client.perform(&mut process, direct(round, names)).await;
        let obstacles = match perform(Names::List { path: SPOT.into(), stale: None }).await? {
            Outcome::Ok { value } => {
                value.entries.iter().map(|entry| format!("{SPOT}/{}", entry.name)).collect()
            }
            refused if refused.refusal() == Some(Refusal::NotADirectory) => {
                vec![parent_of(SPOT).to_owned()]
            }
            Outcome::Fail { .. } | Outcome::Info { .. } => Vec::new(),
        };
        for path in obstacles {
            perform(Names::Delete { path, recursive: true }).await?;
        }
        Ok(())
    }
}

/// Lists all trees with a new connection.
async fn finish(scene: Arc<Scene>) -> Result<()> {
    let client = Client::connect(&scene, LAST_TIMEOUT).await?;
    with_retries(async || client.fs.list(&client.far_root).await).await?;
    let mut process = scene.recorder.process();
    for round in 0..=client.rounds.current.load(Ordering::Relaxed) {
        let mut directories = vec![NEAR.to_owned(), FAR.to_owned()];
        while let Some(path) = directories.pop() {
            let list = direct(round, Names::List { path: path.clone(), stale: None });
            match client.perform(&mut process, list).await? {
                Outcome::Ok { value } => {
                    let below = value.entries.iter().filter(|entry| entry.directory);
                    directories.extend(below.map(|entry| format!("{path}/{}", entry.name)));
                }
                // The checker judges whether the directory may be missing.
                Outcome::Fail { refusal: Some(_), .. } => {}
                silent @ (Outcome::Fail { .. } | Outcome::Info { .. }) => demand(&silent, "a listing")?,
            }
        }
    }
    Ok(())
}
