//! Random programs on two mounts of one cluster. Each byte, length, time and name that they see is judged by the rules of
//! `docs/use/mount.md`. A seed repeats the calls of the programs, though not their exact timing.

mod bytes;
mod history;
mod log;
mod names;
mod records;

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Programs use one file, or one directory, for this time. Then they begin with a new one.
const ROUND: Duration = Duration::from_secs(6);
/// Number of groups of programs that run at a time. Mostly they wait.
const GROUPS: u64 = 6;
/// Number of programs in a group: half of them on each mount.
const PROGRAMS: usize = 4;
/// Number of names in a directory.
const NAMES: usize = 5;

/// Two mounts of one cluster.
#[derive(Clone, Debug)]
pub struct TwoMounts {
    /// The same directory of the cluster as both mounts show it.
    pub points: [PathBuf; 2],
    /// Which mounts have the flag `--fast-close`.
    pub fast: [bool; 2],
    /// Decides all random choices.
    pub seed: u64,
}

/// Where the programs of one group work.
pub(crate) struct Place {
    paths: [PathBuf; 2],
    pub(crate) fast: [bool; 2],
}

impl Place {
    pub(crate) fn path(&self, mount: usize) -> &Path {
        &self.paths[mount]
    }
}

impl TwoMounts {
    /// Runs programs for some time. Returns the number of calls.
    ///
    /// # Errors
    /// What a program has seen against the rules, or an error of a call.
    pub fn run(&self, time: Duration) -> Result<u64> {
        self.run_with_delay(time, Duration::ZERO)
    }

    /// Like [`TwoMounts::run`], but cached attributes and names may expire this much later. A cache's time begins when
    /// the answer arrives, which can be late on a busy machine. The rules that name no time are the same.
    ///
    /// # Errors
    /// Those of [`TwoMounts::run`].
    pub fn run_with_delay(&self, time: Duration, delay: Duration) -> Result<u64> {
        let until = Instant::now() + time;
        let counts: Vec<Result<u64>> = std::thread::scope(|scope| {
            let groups = (0..GROUPS).map(|group| scope.spawn(move || self.rounds(group, until, delay)));
            let groups: Vec<_> = groups.collect();
            groups
                .into_iter()
                .map(|group| group.join().unwrap_or_else(|_| bail!("a program has panicked")))
                .collect()
        });
        let wrong: Vec<String> = counts
            .iter()
            .filter_map(|count| count.as_ref().err())
            .map(|error| format!("{error:#}"))
            .collect();
        if !wrong.is_empty() {
            bail!("with seed {}:\n{}", self.seed, wrong.join("\n"));
        }
        Ok(counts.into_iter().flatten().sum())
    }

    fn rounds(&self, group: u64, until: Instant, delay: Duration) -> Result<u64> {
        let mut calls = 0;
        for round in 0.. {
            if Instant::now() >= until {
                break;
            }
            let name = format!("two-mounts-{}-{group}-{round}", self.seed);
            let seed = self.seed ^ (round * GROUPS + group + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let end = until.min(Instant::now() + ROUND);
            let played = match group % 3 {
                0 => self.bytes(&name, seed, end, delay),
                1 => self.log(&name, seed, end, delay),
                _ => self.names(&name, seed, end, delay),
            };
            calls += played.with_context(|| name.clone())?;
            std::fs::remove_dir_all(self.points[0].join(&name)).with_context(|| name.clone())?;
        }
        Ok(calls)
    }
    fn place(&self, name: &str, file: &str) -> Result<Place> {
        std::fs::create_dir(self.points[0].join(name))?;
        let paths = [0, 1].map(|mount| self.points[mount].join(name).join(file));
        Ok(Place { paths, fast: self.fast })
    }

    fn bytes(&self, name: &str, seed: u64, end: Instant, delay: Duration) -> Result<u64> {
        let place = self.place(name, "file")?;
        let file = bytes::Bytes::start(&place)?;
        play(seed, end, |number| {
            let (mount, file) = (number % 2, &file);
            let path = place.path(mount).to_owned();
            let mut program =
                bytes::Program { file, mount, path, delay, is_fast: self.fast[mount], kept: None };
            move |dice| program.step(dice)
        })
    }
    fn log(&self, name: &str, seed: u64, end: Instant, delay: Duration) -> Result<u64> {
        let (place, records) = (self.place(name, "log")?, Mutex::default());
        play(seed, end, |number| {
            let (mount, records) = (number % 2, &records);
            let path = place.path(mount).to_owned();
            let program = log::Program { records, number, mount, path, delay, is_fast: self.fast[mount] };
            move |dice| program.step(dice)
        })
    }
    fn names(&self, name: &str, seed: u64, end: Instant, delay: Duration) -> Result<u64> {
        let place = self.place(name, "")?;
        let names: Vec<_> = (0..NAMES).map(|_| Default::default()).collect();
        play(seed, end, |number| {
            let (mount, names) = (number % 2, names.as_slice());
            let directory = place.path(mount).to_owned();
            let program = names::Program { names, mount, directory, delay, is_fast: self.fast[mount] };
            move |dice| program.step(dice)
        })
    }
}

/// Lets several programs make random calls until `end`. Returns the number of calls.
fn play<P>(seed: u64, end: Instant, program: impl Fn(usize) -> P) -> Result<u64>
where
    P: FnMut(&mut StdRng) -> Result<()> + Send,
{
    let play = |number: usize, mut step: P| {
        let mut dice = StdRng::seed_from_u64(seed.wrapping_add(number as u64));
        let mut calls = 0;
        while Instant::now() < end {
            step(&mut dice)?;
            calls += 1;
        }
        Ok(calls)
    };
    std::thread::scope(|scope| {
        let programs = (0..PROGRAMS).map(|number| {
            let step = program(number);
            scope.spawn(move || play(number, step))
        });
        let programs: Vec<_> = programs.collect();
        programs
            .into_iter()
            .map(|program| program.join().unwrap_or_else(|_| bail!("a program has panicked")))
            .sum()
    })
}

/// Locks what programs share. A program that fails leaves it usable.
pub(crate) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
/// Waits for a random time.
pub(crate) fn pause(dice: &mut StdRng, millis_max: u64) {
    std::thread::sleep(Duration::from_millis(dice.random_range(0..=millis_max)));
}
