//! The common code of all fuzz targets.
//!
//! A target is a function that takes any bytes and panics if the code breaks a promise. Each crate has its
//! targets in `fuzz.rs`. There are three ways to run a target:
//!
//! - [`check`], in `make test`: the corpus and 256 random inputs.
//! - libFuzzer with coverage, in `make fuzz` (`fuzz/libfuzzer/`).
//! - [`drive`] without coverage, for crates that libFuzzer can't be linked to.
//!
//! docs/develop/formats.md lists the targets, and says how to add one.

mod corpus;
mod dice;
mod drive;
mod mutate;

pub use corpus::{corpus, pack_corpus, unpack_corpus};
pub use dice::Dice;
pub use drive::drive;
pub use mutate::{Change, mutated};

use std::panic::{catch_unwind, resume_unwind};

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestError, TestRunner};

/// Number of random inputs that [`check`] tries, unless `PROPTEST_CASES` is set.
const CASES: u32 = 256;
/// Maximum length of the entirely random inputs of [`check`], in bytes.
const RANDOM_BYTES_MAX: usize = 512;
/// Memory that a target may hold at any time, in bytes, for an empty input.
const HELD_BYTES: usize = 1 << 20;
/// Additional memory that a target may hold for each byte of its input.
const HELD_PER_BYTE: usize = 16;

/// A function that must not panic for any input.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Name of the target, and of its file in `fuzz/corpus/`.
    pub name: &'static str,
    /// Panics if the code under test breaks a promise.
    pub run: fn(&[u8]),
    /// Memory that the target may hold at any time, in bytes, in addition to 16 times the length of its
    /// input.
    pub held_bytes: usize,
}

impl Target {
    /// A target that may hold a mebibyte of memory plus 16 times the length of its input.
    pub const fn new(name: &'static str, run: fn(&[u8])) -> Self {
        Self { name, run, held_bytes: HELD_BYTES }
    }
    /// Raises the memory limit, for formats or targets that need more.
    pub const fn holding(self, held_bytes: usize) -> Self {
        Self { held_bytes, ..self }
    }

    /// Runs one input and checks how much memory the target allocates. The limit finds targets that trust a
    /// length in the input and allocate memory for it.
    ///
    /// # Panics
    /// If the target panics or allocates too much.
    pub fn try_one(&self, data: &[u8]) {
        let mut outcome = Ok(());
        // Catches a panic, so that the allocation counter is reset.
        let counted = allocation_counter::measure(|| outcome = catch_unwind(|| (self.run)(data)));
        if let Err(panic) = outcome {
            resume_unwind(panic);
        }
        let allowed = self.held_bytes + HELD_PER_BYTE * data.len();
        assert!(
            counted.bytes_max <= allowed as u64,
            "{}: allocated {} bytes for an input of {} bytes",
            self.name,
            counted.bytes_max,
            data.len()
        );
    }

    /// Runs the empty input without measuring, so that one-time allocations don't count.
    pub fn warm_up(&self) {
        (self.run)(&[]);
    }
}

/// Runs a target on its corpus, then on random inputs and on changed inputs of the corpus. The inputs are the
/// same in every run, unless `PROPTEST_RNG_SEED` or `PROPTEST_CASES` is set. Failing inputs are shrunk.
///
/// # Panics
/// If the target panics. The message shows the input.
pub fn check(target: &Target) {
    target.warm_up();
    let seeds = corpus(target.name);
    for (data, line) in seeds.iter().zip(1_u32..) {
        let tried = catch_unwind(|| target.try_one(data));
        assert!(tried.is_ok(), "{}: fails with line {line} of its corpus", target.name);
    }
    let default = Config::default();
    let wider = std::env::var_os("PROPTEST_CASES").is_some();
    let seeded = std::env::var_os("PROPTEST_RNG_SEED").is_some();
    let config = Config {
        cases: if wider { default.cases } else { CASES },
        rng_seed: if seeded { default.rng_seed } else { RngSeed::Fixed(1) },
        failure_persistence: None,
        ..default
    };
    let result = TestRunner::new(config).run(&inputs(seeds), |data| {
        target.try_one(&data);
        Ok(())
    });
    let failure = result.err().map(|error| match error {
        TestError::Fail(reason, data) => format!("{reason}, with the input {}", hex(&data)),
        TestError::Abort(reason) => reason.to_string(),
    });
    assert!(failure.is_none(), "{}: {}", target.name, failure.unwrap_or_default());
}

/// Formats bytes as hexadecimal: a failing input, or the golden bytes of a format.
pub fn hex(data: &[u8]) -> String {
    data.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Random inputs, and inputs of the corpus with a few changes.
fn inputs(mut seeds: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    seeds.push(Vec::new());
    let random = prop::collection::vec(any::<u8>(), 0..RANDOM_BYTES_MAX);
    let changes = prop::collection::vec(any::<(u8, u32, u32)>(), 0..6);
    let changed = (any::<prop::sample::Index>(), any::<prop::sample::Index>(), changes).prop_map(
        move |(seed, other, changes)| {
            let other = other.get(&seeds).clone();
            let change = |(kind, at, value)| Change { kind, at, value };
            mutated(seed.get(&seeds).clone(), &other, changes.into_iter().map(change))
        },
    );
    prop_oneof![1 => random, 2 => changed]
}
