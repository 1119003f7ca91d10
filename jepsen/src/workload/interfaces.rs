//! Programs on two mounts and S3 clients list and read one directory while they copy, replace and delete its files. The
//! programs also compete for jobs, which they take by renaming them. S3 clients leave some replacements and copies to commands.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use gfs_tests::{Need, Prerequisite};
use rand::RngExt;
use rand::rngs::StdRng;

use super::{AGAIN, LAST_TIMEOUT, Minimum, Scene, TAGS_PER_CLIENT, Workload, demand};
use crate::check::interfaces::{Action, Call, Interface, JOBS, SHELF, TAKEN, Way, check, is_temporary};
use crate::check::tagged_files::Reply;
use crate::history::outcome::Outcome;
use crate::history::recorder::Process;
use crate::interfaces::{ROOT, TWO_PARTS};

const INTERFACES: [Interface; 3] = [Interface::FirstMount, Interface::SecondMount, Interface::S3];
/// The shelf has this many places. Each has a file that always exists, and the first ones have names that come and go.
const PLACES: u64 = 48;
const CHANGING_PLACES: u64 = 12;
/// Part of the name of a file that always exists.
const LASTING: &str = "lasting";
/// Only the files of every so many places are replaced, so that readers often meet a replacement.
const REPLACED_ONE_IN: u64 = 6;
/// A client makes or deletes its own names at this many places in a row.
const RUN_PLACES: u64 = 6;
/// The first file is copied, or replaced, so many times in a row that the two often meet.
const RUN_OF_COPIED: u64 = 8;
/// Makes names so long that the kernel takes fewer than a mount has fetched.
const PADDING: &str = "with-a-name-as-long-as-that-of-a-mail-or-a-photo";
/// The share of an S3 client's plain replacements and copies that commands make.
const COMMAND_SHARE: f64 = 0.25;
/// How many of the listed jobs a program tries to take.
const TAKEN_MAX: usize = 3;
/// How often an operation is tried after the faults.
const LAST_ATTEMPTS: u32 = 3;

pub(super) const WORKLOAD: Workload = Workload {
    name: "doors",
    minimum: Minimum { all_per_second: 3, quiet_per_second: 5 },
    prepare: |scene| prepare(scene).boxed_local(),
    client: |scene, number| -> BoxFuture<'static, Result<()>> { client(scene, number).boxed() },
    finish: |scene| finish(scene).boxed_local(),
    check,
    uses_interfaces: true,
    ..Workload::PLAIN
};

/// The file of a place that always exists.
fn lasting(place: u64) -> String {
    format!("{SHELF}/{place:02}-{LASTING}-{PADDING}")
}

async fn perform(
    scene: &Scene,
    process: &mut Process<'_>,
    interface: Interface,
    action: Action,
) -> Result<Outcome<Reply>> {
    let interfaces = scene.interfaces.as_ref().context("the run has no mounts")?;
    let call = Call { interface, action: action.clone() };
    let outcome = process.perform(call, interfaces.perform(interface, action).boxed()).await?;
    if matches!(outcome, Outcome::Info { .. }) {
        tokio::time::sleep(AGAIN).await;
    }
    Ok(outcome)
}

pub(super) fn check_can_map() -> Result<()> {
    Need::Program("python3").obstacle().map_or(Ok(()), |why| bail!("writing with mmap {why}"))
}

async fn prepare(scene: Arc<Scene>) -> Result<()> {
    check_can_map()?;
    let fs = scene.connect(LAST_TIMEOUT).await?;
    for directory in [SHELF, JOBS, TAKEN] {
        fs.create_dir(format!("{ROOT}/{directory}")).await?;
    }
    // All at once, because the time of these calls counts in the check of the load. The checker judges their outcomes.
    let put = async |place: u64| {
        let put = Action::Put { path: lasting(place), tag: place + 1, is_empty: false, way: Way::Plain };
        perform(&scene, &mut scene.recorder.process(), Interface::S3, put).await
    };
    try_join_all((0..PLACES).map(&put)).await.map(drop)
}

async fn client(scene: Arc<Scene>, number: u64) -> Result<()> {
    let interface = INTERFACES[usize::try_from(number)? % INTERFACES.len()];
    let tag = (number + 1) * TAGS_PER_CLIENT;
    let mut chooser = Chooser { dice: scene.dice(number), number, interface, tag, made: BTreeSet::new() };
    let mut process = scene.recorder.process();
    let mut actions = Vec::new();
    while scene.goes_on_after(process.performed()) {
        let Some(action) = actions.pop() else {
            actions = chooser.next_actions();
            continue;
        };
        let looks_for_jobs = matches!(&action, Action::List { directory } if directory == JOBS);
        let interface = chooser.interface_for(&action);
        if let Outcome::Ok { value: Reply::Names(names) } =
            perform(&scene, &mut process, interface, action).await?
            && looks_for_jobs
        {
            let jobs = names.into_iter().filter(|name| !is_temporary(name)).take(TAKEN_MAX);
            actions.extend(jobs.map(|job| Action::Take { job }));
        }
    }
    Ok(())
}

/// Chooses the operations of one client.
struct Chooser {
    dice: StdRng,
    number: u64,
    interface: Interface,
    tag: u64,
    /// The places at which the client has made a name of its own.
    made: BTreeSet<u64>,
}

impl Chooser {
    /// The next operations, the last one first.
    fn next_actions(&mut self) -> Vec<Action> {
        let place = self.dice.random_range(0..PLACES);
        let replaced = lasting(place - place % REPLACED_ONE_IN);
        let is_mount = self.interface != Interface::S3;
        let action = match self.dice.random_range(0..100) {
            0..20 => return self.make_or_delete_run((place - place % RUN_PLACES) % CHANGING_PLACES),
            20..30 => self.put(replaced, Way::Plain),
            30..50 => Action::Read { path: replaced },
            50..55 => Action::Read { path: lasting(place) },
            55..62 if is_mount => Action::Touch { path: replaced },
            55..59 => self.put(replaced, Way::Multipart),
            59..62 => self.put(replaced, Way::CopiedPart),
            62..72 => self.put(format!("{JOBS}/{}", self.tag), Way::Plain),
            72..84 if is_mount => Action::List { directory: JOBS.into() },
            84 if is_mount => self.put(replaced, Way::Mapped),
            85..90 if is_mount => {
                return (0..RUN_OF_COPIED).map(|_| self.put(lasting(0), Way::FixedTime)).collect();
            }
            76..90 if !is_mount => return (0..RUN_OF_COPIED).map(|_| self.copy(lasting(0))).collect(),
            _ => Action::List { directory: SHELF.into() },
        };
        vec![action]
    }

    fn interface_for(&mut self, action: &Action) -> Interface {
        let has_command = matches!(
            action,
            Action::Put { is_empty: false, way: Way::Plain, .. } | Action::Copy { way: Way::Plain, .. }
        );
        let is_command =
            self.interface == Interface::S3 && has_command && self.dice.random_bool(COMMAND_SHARE);
        if is_command { Interface::Command } else { self.interface }
    }

    fn copy(&mut self, path: String) -> Action {
        self.tag += 1;
        let way = if self.dice.random_bool(0.25) { Way::CopiedPart } else { Way::Plain };
        Action::Copy { path, tag: self.tag, way }
    }

    fn put(&mut self, path: String, way: Way) -> Action {
        self.tag += 1;
        let has_two_parts = matches!(way, Way::Multipart | Way::CopiedPart) && self.dice.random();
        let tag = if has_two_parts { self.tag | TWO_PARTS } else { self.tag };
        // The other files are never read, and empty ones come and go faster.
        Action::Put { is_empty: !path.contains(LASTING), path, tag, way }
    }

    /// Makes the client's own names from this place on, or deletes them if they exist.
    fn make_or_delete_run(&mut self, first: u64) -> Vec<Action> {
        // Each object of an S3 client has a directory, which comes and goes with it.
        let below = if self.interface == Interface::S3 { "/object" } else { "" };
        let toggle = |place| {
            let path = format!("{SHELF}/{place:02}-of-{}-{PADDING}{below}", self.number);
            if self.made.remove(&place) {
                return Action::Delete { path };
            }
            self.made.insert(place);
            self.put(path, Way::Plain)
        };
        (first..first + RUN_PLACES).map(toggle).collect()
    }
}

/// Replaces a file through each interface. Then lists and reads the shelf through each.
async fn finish(scene: Arc<Scene>) -> Result<()> {
    let mut process = scene.recorder.process();
    let mut tag = PLACES;
    let put =
        |interface| (interface, Action::Put { path: lasting(0), tag: 0, is_empty: false, way: Way::Plain });
    let reads = (0..PLACES).map(|place| Action::Read { path: lasting(place) });
    let looks = reads.chain([Action::List { directory: SHELF.into() }]);
    let looks = looks.flat_map(|action| INTERFACES.map(|interface| (interface, action.clone())));
    for (interface, mut action) in INTERFACES.map(put).into_iter().chain(looks) {
        // A call may still fail on a connection from before the faults.
        for attempt in 1..=LAST_ATTEMPTS {
            if let Action::Put { tag: new, .. } = &mut action {
                tag += 1;
                *new = tag;
            }
            let outcome = perform(&scene, &mut process, interface, action.clone()).await?;
            if !matches!(outcome, Outcome::Info { .. }) || attempt == LAST_ATTEMPTS {
                demand(&outcome, &format!("{action:?} through {interface:?}"))?;
                break;
            }
        }
    }
    Ok(())
}
