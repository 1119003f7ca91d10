//! Selects the runs of a matrix: every workload under every mix of faults.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use anyhow::{Result, ensure};

use crate::hosts::Needs;
use crate::interfaces;
use crate::nemesis::{FAULTS, STRUCK};
use crate::runs::runner::Plan;
use crate::workload::{Workload, all_workloads};

/// The mixes of faults of a matrix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mixes {
    /// The mixes to run with each workload. The empty mix has no faults.
    pub runs: Vec<Vec<String>>,
    /// Mixes whose faults are all impossible on this machine.
    pub left_out: Vec<Vec<String>>,
}

/// Number of clients of each run.
const CLIENTS: u64 = 8;

/// The runs of a matrix with these workloads, or with all if none is named. Each run has its own seed, so that
/// faults differ between workloads. Only clusters with volumes get the workload `volumes` unasked.
pub fn cells(
    names: &[String],
    mixes: &[Vec<String>],
    time_ms: u64,
    seed: u64,
    volumes: usize,
) -> impl Iterator<Item = Plan> {
    let is_wanted = move |workload: &&Workload| match names {
        [] => volumes > 0 || !workload.makes_volumes,
        _ => names.iter().any(|wanted| wanted == workload.name),
    };
    let workloads = all_workloads().filter(is_wanted);
    let pairs = workloads.flat_map(move |workload| mixes.iter().map(move |mix| (workload, mix)));
    (0..).zip(pairs).map(move |(number, (workload, mix))| Plan {
        workload: workload.name.into(),
        nemesis: mix.clone(),
        time_ms,
        seed: seed.wrapping_add(number),
        clients: CLIENTS,
        operations: None,
        volumes,
        code: None,
    })
}

/// One in `count` of the cases, and at least one. So many seeds in a row choose each case once.
pub fn one_in<T>(count: NonZeroUsize, seed: u64, cases: Vec<T>) -> Vec<T> {
    let count = count.get().min(cases.len()) as u64;
    let is_chosen = |position: u64| (position + seed % count).is_multiple_of(count);
    (0..).zip(cases).filter_map(|(position, case)| is_chosen(position).then_some(case)).collect()
}

/// How often each fault of a matrix has taken effect.
#[derive(Clone, Debug, Default)]
pub struct Strikes {
    wanted: BTreeSet<String>,
    struck: BTreeMap<String, u64>,
}

impl Strikes {
    /// Starts with all counts at 0. Also expects the faults in `left_out`, so that they are listed as faults
    /// without effect.
    pub fn of(left_out: &[Vec<String>]) -> Self {
        Self { wanted: left_out.concat().into_iter().collect(), struck: BTreeMap::new() }
    }

    /// Expects these faults to take effect.
    pub fn expect(&mut self, mix: &[String]) {
        self.wanted.extend(mix.iter().cloned());
    }

    /// Adds how often each fault took effect, from the counters of a verdict or a ledger.
    pub fn add(&mut self, counts: &BTreeMap<String, u64>) {
        for (what, times) in counts {
            if let Some(fault) = what.strip_prefix(STRUCK) {
                *self.struck.entry(fault.to_owned()).or_default() += times;
            }
        }
    }

    /// A line that says how often each fault took effect, and a line with the faults that never did. A line
    /// without faults is left out.
    pub fn lines(&self) -> Vec<String> {
        let struck: Vec<_> = self.struck.iter().map(|(fault, times)| format!("{fault} {times}")).collect();
        let never = self.wanted.iter().filter(|fault| !self.struck.contains_key(*fault));
        let never: Vec<_> = never.map(String::as_str).collect();
        let line = |head: &str, list: String| (!list.is_empty()).then(|| format!("{head}: {list}"));
        let lines = [
            line("faults that took effect", struck.join(", ")),
            line("faults that never took effect", never.join(", ")),
        ];
        lines.into_iter().flatten().collect()
    }
}

/// Parses the requested mixes, in which `+` joins the names of the faults. The default mixes are: no fault,
/// each fault alone, and all survivable faults that are possible here.
///
/// # Errors
/// A name belongs to no known fault.
pub fn mixes(asked: &[String], has: impl Fn(Needs) -> bool) -> Result<Mixes> {
    let possible: BTreeSet<&str> =
        FAULTS.iter().filter(|fault| has(fault.needs)).map(|fault| fault.name).collect();
    if asked.is_empty() {
        let promised = FAULTS.iter().filter(|fault| !fault.beyond_promise && possible.contains(fault.name));
        let all: Vec<String> = promised.map(|fault| fault.name.to_owned()).collect();
        let each = all.iter().map(|name| vec![name.clone()]);
        let runs = std::iter::once(vec![]).chain(each).chain([all.clone()]).collect();
        return Ok(Mixes { runs, left_out: Vec::new() });
    }
    let mut mixes = Mixes::default();
    for mix in asked {
        let names: Vec<String> = mix.split('+').filter(|name| *name != "none").map(str::to_owned).collect();
        for name in &names {
            ensure!(
                FAULTS.iter().any(|fault| fault.name == name),
                "unknown fault {name:?} in the mix {mix:?}"
            );
        }
        let can = names.is_empty() || names.iter().any(|name| possible.contains(name.as_str()));
        if can { mixes.runs.push(names) } else { mixes.left_out.push(names) }
    }
    Ok(mixes)
}

/// Says which of these workloads and mixes of faults this machine can't run in full, and why. An empty list stands for all.
/// Faults that need another build or another workload don't count: other runs cover them.
pub fn missing_prerequisites(
    workloads: &[String],
    mixes: &[String],
    has: impl Fn(Needs) -> bool,
) -> Vec<String> {
    let is_in = |list: &[String], name: &str| {
        list.is_empty() || list.iter().flat_map(|mix| mix.split('+')).any(|asked| asked == name)
    };
    let mut missing = Vec::new();
    for needs in [Needs::Network, Needs::Disks, Needs::Compiler, Needs::Holders, Needs::MountHosts] {
        let faults = FAULTS.iter().filter(|fault| fault.needs == needs && is_in(mixes, fault.name));
        let names: Vec<_> = faults.map(|fault| fault.name).collect();
        if !names.is_empty() && !has(needs) {
            missing.push(format!("the faults {}: {}", names.join(", "), needs.missing()));
        }
    }
    for Workload { name, uses_interfaces, takes_locks, .. } in all_workloads() {
        if (*uses_interfaces || *takes_locks) && is_in(workloads, name) {
            missing.extend(interfaces::obstacle().map(|why| format!("the workload {name}: {why}")));
        }
    }
    missing
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::WORKLOADS;

    fn asked(mixes: &[&str]) -> Vec<String> {
        mixes.iter().map(|mix| (*mix).to_owned()).collect()
    }

    #[test]
    fn only_requested_faults_can_lack_a_prerequisite() {
        let missing = |mix, has| missing_prerequisites(&asked(&["append"]), &asked(&[mix]), |_| has);
        assert!(missing("kill+cut", false)[0].starts_with("the faults cut: "));
        assert!(missing("kill+cut", true).is_empty() && missing("kill", false).is_empty());
    }

    #[test]
    fn each_run_of_a_matrix_has_its_own_seed() {
        let plans: Vec<Plan> = cells(&[], &[vec![], asked(&["kill"])], 7000, u64::MAX, 0).collect();
        assert_eq!(plans.len(), 2 * WORKLOADS.len());
        let seeds: BTreeSet<u64> = plans.iter().map(|plan| plan.seed).collect();
        assert_eq!(seeds.len(), plans.len());
        assert_eq!((plans[0].seed, plans[1].seed, &*plans[1].nemesis[0]), (u64::MAX, 0, "kill"));
        let some: Vec<_> =
            cells(&asked(&["bank", "files"]), &[vec![]], 1, 1, 0).map(|plan| plan.workload).collect();
        assert_eq!(some, ["files", "bank"]);
        assert_eq!(
            cells(&[], &[vec![]], 1, 1, 2).filter(|plan| plan.volumes == 2).count(),
            WORKLOADS.len() + 1
        );
    }

    #[test]
    fn samples_of_seeds_in_a_row_have_each_case_once() {
        for (count, seeds) in [(1, 1), (3, 3), (50, 7)] {
            let sample = |seed| one_in(NonZeroUsize::new(count).unwrap(), u64::MAX - seed, (0..7).collect());
            let samples: Vec<Vec<u8>> = (0..seeds).map(sample).collect();
            assert!(samples.iter().all(|sample| !sample.is_empty()));
            let mut all = samples.concat();
            all.sort_unstable();
            assert_eq!(all, [0, 1, 2, 3, 4, 5, 6]);
        }
    }

    #[test]
    fn faults_that_never_took_effect_are_listed() {
        let mut strikes = Strikes::of(&[asked(&["power"])]);
        assert!(Strikes::default().lines().is_empty(), "no fault was expected");
        strikes.expect(&asked(&["kill", "cut"]));
        for (what, times) in [("faults.kill", 2), ("idle.cut", 1), ("writes", 9)] {
            let counts = BTreeMap::from([(what.to_owned(), times)]);
            strikes.add(&counts);
            strikes.add(&counts);
        }
        assert_eq!(
            strikes.lines(),
            ["faults that took effect: kill 4", "faults that never took effect: cut, power"]
        );
    }

    #[test]
    fn unknown_faults_are_refused() {
        for bad in ["kil", "kill+", "", "kill,pause"] {
            assert!(mixes(&asked(&[bad]), |_| true).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_mix_without_a_possible_fault_is_left_out() {
        let without_network = |needs| needs != Needs::Network;
        let got = mixes(&asked(&["none", "kill+cut", "cut+halves"]), without_network).unwrap();
        assert_eq!(got.runs, [vec![], asked(&["kill", "cut"])]);
        assert_eq!(got.left_out, [asked(&["cut", "halves"])]);
    }

    #[test]
    fn default_matrix_tests_faults_alone_and_together() {
        let got = mixes(&[], |needs| needs == Needs::Nothing).unwrap();
        let plain = FAULTS.iter().filter(|fault| fault.needs == Needs::Nothing).count();
        assert_eq!((got.runs.len(), got.runs[0].len()), (plain + 2, 0));
        assert_eq!(got.runs[plain + 1].len(), plain);
        let all = mixes(&[], |_| true).unwrap();
        assert!(!all.runs.concat().contains(&"clock-beyond".to_owned()));
    }
}
