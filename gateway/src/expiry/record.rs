//! The record of a bucket's runs, in `/.gfs/runs/ID` (docs/develop/formats.md). It says how far the present run has
//! come, so that another gateway can go on. Gateways change it on condition, so only one at a time works on a run.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_client::fs::{Attributes, Changes, EntryId, Error, Gfs, Version};
use gfs_proto::text::{count_of, show_count};
use s3s::crypto::{Checksum as _, Md5};
use serde::{Deserialize, Serialize};

use crate::error::{failed_with, if_present};
use crate::lifecycle::{Calendar, Lifecycle};
use crate::mapping::stored_metadata::{decode_record, encode_record, to_hex};
use crate::settings::files::make_private_file;

pub(super) const DIRECTORY: &str = "/.gfs/runs";
/// The name ends with the version of the format. A record that can't be read only causes another run.
const RECORD: &str = "trusted.gfs.runs.1";
/// An error is stored with at most so many characters.
const ERROR_LETTERS_MAX: usize = 1000;

/// The runs of a bucket's lifecycle.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Runs {
    /// The last one that has come to its end.
    pub last: Option<Run>,
    /// One that has begun, and not ended yet.
    pub current: Option<Run>,
    /// Where the current one goes on.
    pub(super) position: Position,
    /// Whether a gateway is working on it.
    pub(super) is_taken: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Run {
    /// In milliseconds since 1970, on the masters' clock.
    pub began_ms: u64,
    /// How many objects have expired.
    pub objects: u64,
    /// How many older versions and delete markers were removed.
    pub versions: u64,
    /// How many multipart uploads were aborted.
    pub uploads: u64,
    /// How many entries could not be read or removed. The next run tries them again.
    pub failed: u64,
    /// The first of these failures.
    pub error: Option<String>,
    /// Why the run can't go on. It is tried again after some minutes.
    pub stalled: Option<String>,
    /// The fingerprint of the rules.
    pub(super) rules: String,
}

/// The step of a run, and the key after which it goes on.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Position {
    #[default]
    Uploads,
    Objects(String),
    Versions(String),
}

pub(super) fn fingerprint(lifecycle: &Lifecycle) -> String {
    let mut digest = Md5::new();
    digest.update(&encode_record(lifecycle));
    to_hex(&digest.finalize())
}

pub(super) fn shortened(text: &str) -> String {
    text.chars().take(ERROR_LETTERS_MAX).collect()
}

impl Run {
    /// Such as `3 objects, 1 upload removed`.
    pub fn removed(&self) -> String {
        let counts = [(self.objects, "object"), (self.versions, "version"), (self.uploads, "upload")];
        let counts: Vec<String> = counts
            .into_iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, noun)| count_of(count, noun))
            .collect();
        format!("{} removed", if counts.is_empty() { "nothing".to_owned() } else { counts.join(", ") })
    }

    /// What has gone wrong, in words.
    pub fn problem(&self) -> Option<String> {
        let failed =
            self.error.as_ref().map(|error| format!("{} failed, first {error}", show_count(self.failed)));
        self.stalled.as_ref().map(|reason| format!("stalled: {reason}")).or(failed)
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.removed())?;
        self.problem().map_or(Ok(()), |problem| write!(f, "; {problem}"))
    }
}

impl Runs {
    /// Whether there is work for the rules with this fingerprint. All ages end at midnight, so each day needs one run.
    pub(crate) fn is_due(&self, rules: &str, now: SystemTime, calendar: Calendar) -> bool {
        let is_of_today = |run: &Run| {
            calendar.day_of(UNIX_EPOCH + Duration::from_millis(run.began_ms)) == calendar.day_of(now)
        };
        self.current.is_some()
            || !self.last.as_ref().is_some_and(|last| last.rules == rules && is_of_today(last))
    }
}

/// The runs of the bucket whose directory has this id. Only administrators and gateways can read them.
pub async fn runs_of(fs: &Gfs, bucket: EntryId) -> Result<Runs, Error> {
    Ok(StoredRuns::read(fs, bucket).await?.runs)
}

fn file_of(bucket: EntryId) -> String {
    format!("{DIRECTORY}/{}", bucket.raw())
}

pub(super) async fn remove(fs: &Gfs, bucket: EntryId) -> Result<(), Error> {
    if_present(fs.remove(file_of(bucket)).forever().await).map(drop)
}

#[derive(Clone, Debug)]
pub(super) struct StoredRuns {
    pub(super) bucket: EntryId,
    pub(super) runs: Runs,
    /// `None` if the bucket has had no run.
    pub(super) version: Option<Version>,
}

impl StoredRuns {
    pub(super) fn none(bucket: EntryId) -> Self {
        Self { bucket, runs: Runs::default(), version: None }
    }

    pub(super) async fn read(fs: &Gfs, bucket: EntryId) -> Result<Self, Error> {
        let file = if_present(fs.attributes_with_extended(file_of(bucket), &[RECORD]).await)?;
        let runs = file.as_ref().and_then(|file| decode_record(file, RECORD)).unwrap_or_default();
        Ok(Self { bucket, runs, version: file.as_ref().map(Attributes::version) })
    }

    /// Stores the runs, and returns the masters' time; `None` if another gateway has changed the record meanwhile.
    pub(super) async fn store(&mut self, fs: &Gfs) -> Result<Option<SystemTime>, Error> {
        let (path, changes) =
            (file_of(self.bucket), Changes::new().extended(RECORD, encode_record(&self.runs)));
        let stored = match self.version {
            Some(seen) => fs.change(path, changes).if_unchanged(seen).await,
            None => make_private_file(fs, &path, changes).await,
        };
        match stored {
            Err(error) if failed_with!(error, Changed | AlreadyExists | NotFound) => Ok(None),
            stored => {
                let file = stored?;
                self.version = Some(file.version());
                Ok(Some(file.changed))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_at(began_ms: u64) -> Option<Run> {
        Some(Run { began_ms, rules: "r".to_owned(), ..Run::default() })
    }

    #[test]
    fn stored_runs_keep_their_format() {
        let position = Position::Objects("a/b".to_owned());
        let runs = Runs { last: None, current: run_at(7), position, is_taken: true };
        let stored = r#"{"last":null,"current":{"began_ms":7,"objects":0,"versions":0,"uploads":0,"failed":0,"error":null,"stalled":null,"rules":"r"},"position":{"objects":"a/b"},"is_taken":true}"#;
        assert_eq!(encode_record(&runs), stored);
        assert_eq!(serde_json::from_str::<Runs>(stored).unwrap(), runs);
    }

    #[test]
    fn run_is_due_each_day_and_after_a_change_of_the_rules() {
        let is_due = |runs: &Runs, rules, seconds| {
            runs.is_due(rules, UNIX_EPOCH + Duration::from_secs(seconds), Calendar::UTC)
        };
        let done = Runs { last: run_at(86_400_000), ..Runs::default() };
        assert!(is_due(&Runs::default(), "r", 0));
        assert!(!is_due(&done, "r", 2 * 86_400 - 1) && is_due(&done, "r", 2 * 86_400));
        assert!(is_due(&done, "changed", 86_401));
        assert!(is_due(&done, "r", 5), "a clock that was ahead must not stop all later runs");
        assert!(is_due(&Runs { current: run_at(86_400_000), ..done }, "r", 86_401));
    }
}
