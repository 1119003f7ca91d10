//! A fuzzing loop without coverage, for crates that libFuzzer can't be linked to.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use crate::{Change, Target, corpus, hex, mutated};

/// Maximum number of changes to one input.
const CHANGES_MAX: u64 = 8;
/// How long each target runs, unless `GFS_FUZZ_SECONDS` is set.
const TIME_DEFAULT: Duration = Duration::from_secs(20);

/// The long run of `make fuzz`: runs each target for `GFS_FUZZ_SECONDS`, or only the one that `GFS_FUZZ_TARGET` names.
/// `GFS_FUZZ_SEED` selects other inputs.
///
/// # Panics
/// If a target panics. The message shows the input.
pub fn drive(targets: &[Target]) {
    let seconds = std::env::var("GFS_FUZZ_SECONDS").ok().and_then(|seconds| seconds.parse().ok());
    let only = std::env::var("GFS_FUZZ_TARGET").ok();
    let wanted = targets.iter().filter(|target| only.as_deref().is_none_or(|only| only == target.name));
    wanted.for_each(|target| drive_one(target, seconds.map_or(TIME_DEFAULT, Duration::from_secs)));
}

/// Runs a target for `time` on inputs of its corpus with random changes, and prints a summary.
#[allow(clippy::print_stdout, reason = "prints the summary of `make fuzz`")]
fn drive_one(target: &Target, time: Duration) {
    target.warm_up();
    let mut seeds = corpus(target.name);
    seeds.push(Vec::new());
    let given = std::env::var("GFS_FUZZ_SEED").ok().and_then(|seed| seed.parse().ok());
    let mut random = Random(given.unwrap_or(1));
    let started = Instant::now();
    let mut tried = 0_u64;
    while started.elapsed() < time {
        let [seed, other] = [(); 2].map(|()| seeds[random.below(seeds.len())].clone());
        let changes: Vec<Change> = (0..random.next() % (CHANGES_MAX + 1)).map(|_| random.change()).collect();
        let data = mutated(seed, &other, changes);
        let outcome = catch_unwind(AssertUnwindSafe(|| target.try_one(&data)));
        assert!(
            outcome.is_ok(),
            "{}: fails with the input {}, after {tried} others",
            target.name,
            hex(&data)
        );
        tried += 1;
    }
    let seconds = started.elapsed().as_secs_f64();
    #[allow(clippy::cast_precision_loss, reason = "a rate for people")]
    let rate = tried as f64 / seconds;
    println!(
        "{:<16} {tried:>12} executions {rate:>9.0}/s     without coverage            0 crashes",
        target.name
    );
}

/// A pseudo-random generator (splitmix64).
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let number = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        number ^ (number >> 31)
    }
    fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.next() % end as u64).unwrap_or(0)
    }
    fn change(&mut self) -> Change {
        let [kind, a, b, c, d, e, f, g] = self.next().to_le_bytes();
        Change { kind, at: u32::from_le_bytes([a, b, c, 0]), value: u32::from_le_bytes([d, e, f, g]) }
    }
}
