//! When health checks began and ceased to fail. Each master keeps the newest changes in the file `findings.jsonl` of
//! its directory, a line of JSON for each. The file is only for people: it is not synced, and a line that can't be read
//! is skipped.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use gfs_proto::overview::{Color, Finding, FindingChange, with_unjudged};
use gfs_proto::time::UnixMs;
use serde::{Deserialize, Serialize};

pub(crate) const FILE_NAME: &str = "findings.jsonl";
/// Number of changes that are kept. The file has up to twice as many.
const CHANGES_MAX: usize = 1000;
/// No file that a master wrote is longer.
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Serialize, Deserialize)]
struct Line {
    at_ms: u64,
    color: String,
    light: String,
    subject: String,
    text: String,
    since_ms: u64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    volume: String,
}

impl Line {
    fn encode(change: &FindingChange) -> Option<String> {
        let Finding { light, subject, text, since_ms, volume, .. } = change.finding.clone()?;
        let color = change.finding.as_ref()?.color().name().to_owned();
        Some(
            serde_json::to_string(&Self {
                at_ms: change.at_ms,
                color,
                light,
                subject,
                text,
                since_ms,
                volume,
            })
            .ok()?
                + "\n",
        )
    }

    fn decode(line: &[u8]) -> Option<FindingChange> {
        let Self { at_ms, color, light, subject, text, since_ms, volume } =
            serde_json::from_slice(line).ok()?;
        let mut finding = Finding::default();
        finding.set_color(
            [Color::Green, Color::Yellow, Color::Red].into_iter().find(|known| known.name() == color)?,
        );
        (finding.light, finding.subject, finding.text, finding.since_ms) = (light, subject, text, since_ms);
        finding.volume = volume;
        let mut change = FindingChange::default();
        (change.at_ms, change.finding) = (at_ms, Some(finding));
        Some(change)
    }
}

/// What has to be written to the file.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Unsaved {
    Append(String),
    Replace(String),
}

#[derive(Debug, Default)]
pub(crate) struct HealthCheckHistory {
    /// The health checks that still fail.
    current: Vec<Finding>,
    changes: VecDeque<FindingChange>,
    /// How many of the newest changes are not in the file.
    unsaved: usize,
    /// Number of lines in the file; `None` if it has to be written anew.
    saved: Option<usize>,
}

impl HealthCheckHistory {
    /// Reads the file. Blocks on the disk.
    pub(crate) fn load(path: &Path) -> Self {
        let mut bytes = Vec::new();
        match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, "can't read the history of health checks")
            }
            Ok(_) | Err(_) => {}
        }
        let mut history = Self::default();
        for change in bytes.split(|byte| *byte == b'\n').filter_map(Line::decode) {
            if let Some(finding) = &change.finding {
                history.current.retain(|known| !known.is_same_fault(finding));
                history.current.extend((finding.color() != Color::Green).then(|| finding.clone()));
            }
            history.push(change);
        }
        history.unsaved = 0;
        history
    }

    fn push(&mut self, change: FindingChange) {
        if self.changes.len() == CHANGES_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back(change);
        self.unsaved = (self.unsaved + 1).min(CHANGES_MAX);
    }

    /// Takes the health checks that fail now, and gives each that has no date that of its beginning. Returns what has
    /// changed. Grey health checks come and go with each restart of a server, and are not kept.
    pub(crate) fn update(&mut self, findings: &mut [Finding], now: UnixMs) -> Vec<FindingChange> {
        for finding in findings.iter_mut().filter(|finding| finding.since_ms == 0) {
            let known = self.current.iter().find(|known| known.is_same_fault(finding));
            finding.since_ms = known.map_or(now.raw(), |known| known.since_ms);
        }
        let current = with_unjudged(&self.current, findings);
        let without_grey = |findings: &[Finding]| -> Vec<Finding> {
            findings.iter().filter(|finding| finding.color() != Color::Grey).cloned().collect()
        };
        let changes = FindingChange::between(&without_grey(&self.current), &without_grey(&current), now);
        changes.iter().for_each(|change| self.push(change.clone()));
        self.current = current;
        changes
    }

    /// The health checks that still fail.
    pub(crate) fn current(&self) -> &[Finding] {
        &self.current
    }

    pub(crate) fn changes_since(&self, since_ms: u64) -> Vec<FindingChange> {
        self.changes.iter().filter(|change| change.at_ms >= since_ms).cloned().collect()
    }

    /// What the file lacks. The caller writes it, and calls [`Self::mark_file_damaged`] if that fails.
    pub(crate) fn take_unsaved(&mut self) -> Option<Unsaved> {
        let unsaved = std::mem::take(&mut self.unsaved);
        let lines = |count: usize| {
            self.changes.iter().skip(self.changes.len() - count).filter_map(Line::encode).collect()
        };
        match self.saved.map(|saved| saved + unsaved) {
            _ if unsaved == 0 => None,
            Some(total) if total <= 2 * CHANGES_MAX => {
                self.saved = Some(total);
                Some(Unsaved::Append(lines(unsaved)))
            }
            Some(_) | None => {
                self.saved = Some(self.changes.len());
                Some(Unsaved::Replace(lines(self.changes.len())))
            }
        }
    }

    /// The file will be written anew, with the next change.
    pub(crate) fn mark_file_damaged(&mut self) {
        self.saved = None;
    }
}

impl Unsaved {
    /// Blocks on the disk.
    pub(crate) fn write(&self, path: &Path) -> io::Result<()> {
        let mut options = File::options();
        options.create(true).mode(0o600);
        match self {
            Self::Append(lines) => options.append(true).open(path)?.write_all(lines.as_bytes()),
            Self::Replace(lines) => {
                let new = path.with_extension("new");
                options.write(true).truncate(true).open(&new)?.write_all(lines.as_bytes())?;
                fs::rename(new, path)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::overview::Light;

    use super::*;

    fn update(history: &mut HealthCheckHistory, lights: &[Light], now: u64) -> Vec<Finding> {
        let color = |light| if light == Light::Unmeasured { Color::Grey } else { Color::Yellow };
        let mut findings: Vec<_> =
            lights.iter().map(|light| Finding::new(*light, color(*light), "text")).collect();
        history.update(&mut findings, UnixMs::from_raw(now));
        findings
    }

    #[test]
    fn health_check_keeps_its_date_while_it_cannot_be_judged() {
        let mut history = HealthCheckHistory::default();
        update(&mut history, &[Light::ChunksBelowGoal], 1);
        update(&mut history, &[Light::NoLeader], 2);
        update(&mut history, &[Light::Unmeasured], 3);
        assert_eq!(update(&mut history, &[Light::ChunksBelowGoal], 4)[0].since_ms, 1);
        update(&mut history, &[], 5);
        let changes =
            history.changes_since(0).into_iter().map(|change| (change.at_ms, change.finding.unwrap()));
        let changes: Vec<_> = changes
            .map(|(at, finding)| format!("{at} {} {}", finding.light, finding.color().name()))
            .collect();
        assert_eq!(
            changes,
            [
                "1 chunks_below_goal yellow",
                "2 no_leader yellow",
                "3 no_leader green",
                "5 chunks_below_goal green"
            ]
        );
    }

    #[test]
    fn late_volume_is_not_kept_but_a_silent_one_is() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);
        let mut history = HealthCheckHistory::default();
        for (now, color) in (1..).zip([Some(Color::Grey), None, Some(Color::Grey), Some(Color::Red)]) {
            let mut findings: Vec<_> =
                color.iter().map(|color| Finding::new(Light::VolumeSilent, *color, "text")).collect();
            findings.iter_mut().for_each(|finding| finding.volume = "/v".to_owned());
            history.update(&mut findings, UnixMs::from_raw(now));
        }
        assert_eq!(history.changes_since(0).len(), 1);
        history.take_unsaved().unwrap().write(&path).unwrap();
        let loaded = HealthCheckHistory::load(&path);
        assert_eq!((&*loaded.current()[0].volume, loaded.current()[0].since_ms), ("/v", 3));
    }

    #[test]
    fn file_is_bounded_and_survives_garbage() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);
        let mut history = HealthCheckHistory::load(&path);
        for now in 1..=5001 {
            update(&mut history, &[Light::Quota][..usize::from(now % 2 == 1)], now);
            history.take_unsaved().unwrap().write(&path).unwrap();
        }
        let text = fs::read_to_string(&path).unwrap();
        assert!((CHANGES_MAX..=2 * CHANGES_MAX).contains(&text.lines().count()));
        let last =
            r#"{"at_ms":5001,"color":"yellow","light":"quota","subject":"","text":"text","since_ms":5001}"#;
        assert_eq!(text.lines().last(), Some(last));

        fs::write(&path, [b"\xff\0\n", text.as_bytes(), b"{\"at_ms\":50"].concat()).unwrap();
        let mut loaded = HealthCheckHistory::load(&path);
        assert_eq!(loaded.changes_since(0), history.changes_since(0));
        assert_eq!(update(&mut loaded, &[Light::Quota], 6000)[0].since_ms, 5001);
        update(&mut loaded, &[], 6001);
        assert!(
            matches!(loaded.take_unsaved(), Some(Unsaved::Replace(_))),
            "a torn line must not spoil the next one"
        );
    }
}
