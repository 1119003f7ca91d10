//! The result of a run.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Name of the counter of acknowledged writes and appends. If this counter isn't 0, the chunkservers' traces
/// must contain mutations.
pub(crate) const WRITES: &str = "writes";
/// Maximum number of violations that a verdict lists; more are only counted.
const VIOLATIONS_MAX: usize = 50;

/// Whether the history keeps the promises.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Validity {
    /// The history keeps all promises.
    Good,
    /// The history breaks a promise.
    Bad,
    /// The checker could not decide, or clients did too little to prove anything. Counts as a failure.
    Unknown,
}

/// What a checker found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// Whether the run passed, failed, or could not be judged.
    pub validity: Validity,
    /// Number of operations that were acknowledged.
    pub ok: u64,
    /// Number of operations that were refused, and reads without an answer.
    pub failed: u64,
    /// Number of operations of unknown outcome.
    pub unknown: u64,
    /// Broken promises, as sentences.
    pub findings: Vec<String>,
    /// Number of violations beyond the listed ones.
    pub findings_left_off: u64,
    /// Why the run can't be judged.
    pub doubts: Vec<String>,
    /// Measurements and remarks.
    pub notes: Vec<String>,
    /// Counters that add up over runs: `faults.KIND`, `corruptions.put`, `.found`, `.repaired` and so on.
    #[serde(default)]
    pub counts: BTreeMap<String, u64>,
}

impl Default for Verdict {
    fn default() -> Self {
        Self::new()
    }
}

impl Verdict {
    /// A good verdict without entries.
    pub fn new() -> Self {
        Self {
            validity: Validity::Good,
            ok: 0,
            failed: 0,
            unknown: 0,
            findings: Vec::new(),
            findings_left_off: 0,
            doubts: Vec::new(),
            notes: Vec::new(),
            counts: BTreeMap::new(),
        }
    }

    /// Whether any write or append was acknowledged.
    pub fn wrote(&self) -> bool {
        self.counts.get(WRITES).is_some_and(|writes| *writes > 0)
    }

    /// Reports a broken promise.
    pub(crate) fn violation(&mut self, what: impl Into<String>) {
        self.validity = Validity::Bad;
        if self.findings.len() < VIOLATIONS_MAX {
            self.findings.push(what.into());
        } else {
            self.findings_left_off += 1;
        }
    }

    /// Reports a reason why the run can't be judged.
    pub(crate) fn doubt(&mut self, what: impl Into<String>) {
        if self.validity == Validity::Good {
            self.validity = Validity::Unknown;
        }
        self.doubts.push(what.into());
    }

    /// Merges the verdict on a part of the run.
    pub(crate) fn absorb(&mut self, part: &str, other: Self) {
        self.ok += other.ok;
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.findings_left_off += other.findings_left_off;
        other.findings.into_iter().for_each(|violation| self.violation(format!("{part}: {violation}")));
        other.doubts.into_iter().for_each(|doubt| self.doubt(format!("{part}: {doubt}")));
        self.notes.extend(other.notes.into_iter().map(|note| format!("{part}: {note}")));
        other.counts.into_iter().for_each(|(what, count)| self.count(&what, count));
    }

    /// Adds to a counter.
    pub(crate) fn count(&mut self, what: &str, times: u64) {
        *self.counts.entry(what.to_owned()).or_default() += times;
    }

    /// Turns doubts into notes once another check has resolved them. Violations stay.
    pub(crate) fn resolve_doubts(&mut self, how: &str) {
        if self.validity == Validity::Unknown {
            self.validity = Validity::Good;
        }
        let resolved = std::mem::take(&mut self.doubts);
        self.notes.extend(resolved.into_iter().map(|doubt| format!("resolved: {doubt}: {how}")));
    }

    pub(crate) fn note(&mut self, what: impl Into<String>) {
        self.notes.push(what.into());
    }

    /// Whether the run has passed.
    pub fn is_good(&self) -> bool {
        self.validity == Validity::Good
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?}: {} ok, {} failed, {} unknown; {} violations, {} doubts",
            self.validity,
            self.ok,
            self.failed,
            self.unknown,
            self.findings.len() as u64 + self.findings_left_off,
            self.doubts.len()
        )
    }
}
