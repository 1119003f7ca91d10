//! The faults of `gfs-jepsen disk-errors`: each kind of operation with each error, while servers run and while they start.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use gfs_proto::coding::Code;
use gfs_tests::{DiskFault, DiskOperation};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rustix::io::Errno;

const ERRORS: [(&str, Option<Errno>); 6] = [
    ("EIO", Some(Errno::IO)),
    ("EACCES", Some(Errno::ACCESS)),
    ("EMFILE", Some(Errno::MFILE)),
    ("ENOENT", Some(Errno::NOENT)),
    ("ENOSPC", Some(Errno::NOSPC)),
    ("hang", None),
];
/// A fault that hits every call ends a start at its first step. Rarer ones reach the later steps.
const ONE_IN: [u32; 4] = [1, 1, 4, 16];
const FAULT_TIME: Duration = Duration::from_secs(2);
/// Servers take a disk for hanging after 10 s.
const LONG_HANG_TIME: Duration = Duration::from_secs(15);

/// The fault of one round, written as `read:EIO:4:running` or `all:hang:1:starting`. The number says that one of so many
/// calls is hit.
#[derive(Clone, Debug)]
pub struct DiskErrorCase {
    name: String,
    pub(super) fault: DiskFault,
    /// Whether the servers are killed, and start during the fault.
    pub(super) is_at_start: bool,
}

/// Each kind of operation alone, all that need no restart, and all.
fn operation_sets() -> Vec<(String, Vec<DiskOperation>)> {
    let alone =
        DiskOperation::ALL.map(|operation| (format!("{operation:?}").to_lowercase(), vec![operation]));
    let others = DiskOperation::ALL.into_iter().filter(|operation| !operation.is_write_or_sync());
    let several =
        [("all-but-writes".to_owned(), others.collect()), ("all".to_owned(), DiskOperation::ALL.to_vec())];
    alone.into_iter().chain(several).collect()
}

impl FromStr for DiskErrorCase {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let parse = || {
            let [operations, error, one_in, when] = *name.split(':').collect::<Vec<_>>() else { return None };
            let fault = DiskFault {
                operations: operation_sets().into_iter().find(|(name, _)| name == operations)?.1,
                error: ERRORS.iter().find(|(name, _)| *name == error)?.1,
                one_in: one_in.parse().ok().filter(|one_in| *one_in > 0)?,
            };
            let case = Self { name: name.to_owned(), fault, is_at_start: when == "starting" };
            ["running", "starting"].contains(&when).then_some(case)
        };
        parse().ok_or_else(|| {
            "write a case like read:EIO:4:running or all-but-writes:hang:1:starting".to_owned()
        })
    }
}

impl fmt::Display for DiskErrorCase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl DiskErrorCase {
    pub(super) fn length(&self) -> Duration {
        if self.fault.error.is_none() && self.fault.operations.len() > 1 {
            LONG_HANG_TIME
        } else {
            FAULT_TIME
        }
    }

    /// Servers that have run for a while open and read little, so they are restarted before such a fault.
    pub(super) fn needs_cold_caches(&self) -> bool {
        [DiskOperation::Open, DiskOperation::Read]
            .iter()
            .any(|operation| self.fault.operations.contains(operation))
    }
}

/// The arguments of `gfs-jepsen disk-errors`.
#[derive(Clone, Debug, clap::Args)]
pub struct DiskErrorPlan {
    /// Number of replicas, and of masters and chunkservers.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=5))]
    pub replicas: u32,
    /// Give all files this erasure code, such as 2+2, with after=0s. The cluster gets a chunkserver for each shard.
    #[arg(long)]
    pub code: Option<Code>,
    /// Run only these cases, separated by commas, as the rounds print them [default: all, in random order].
    #[arg(long, value_delimiter = ',')]
    pub cases: Vec<DiskErrorCase>,
    /// Stop after this many rounds.
    #[arg(long)]
    pub rounds: Option<usize>,
    /// Seed of all random choices [default: random].
    #[arg(long)]
    pub seed: Option<u64>,
}

impl DiskErrorPlan {
    /// The case of each round.
    pub fn draw_cases(&self, seed: u64) -> Vec<DiskErrorCase> {
        let mut cases = self.cases.clone();
        if cases.is_empty() {
            let dice = &mut StdRng::seed_from_u64(seed);
            for (operations, _) in operation_sets() {
                for ((error, _), when) in
                    ERRORS.iter().flat_map(|error| [(error, "running"), (error, "starting")])
                {
                    let one_in = ONE_IN.choose(dice).unwrap_or(&1);
                    cases.extend(format!("{operations}:{error}:{one_in}:{when}").parse::<DiskErrorCase>());
                }
            }
            cases.shuffle(dice);
        }
        cases.truncate(self.rounds.unwrap_or(usize::MAX));
        cases
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_run_has_each_operation_with_each_error() {
        let plan = DiskErrorPlan { replicas: 3, code: None, cases: Vec::new(), rounds: None, seed: None };
        assert_eq!(plan.draw_cases(1).len(), (DiskOperation::ALL.len() + 2) * ERRORS.len() * 2);
        for wrong in ["read:EIO:0:running", "read:EIO:1", "red:EIO:1:running", "read:EIO:1:soon"] {
            assert!(wrong.parse::<DiskErrorCase>().is_err(), "{wrong}");
        }
    }
}
