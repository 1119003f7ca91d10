//! What clients have told this master: their spans, and the reports of gateways and mounts. It is only in memory. Any
//! token can lie here, so each has a limited share.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::text::escape_controls;
use gfs_proto::trace::{SPANS_TOLD_MAX, SPENT_MAX, TrailNote, Worst};
use gfs_proto::{Error, Result, pb};
use tokio::time::Instant;

/// A gateway or mount that is silent for this long is forgotten. An idle one reports every minute.
const INTERFACE_SILENCE_MAX: Duration = Duration::from_secs(150);
/// As many drives as `gfs single` can have.
const DRIVES_MAX: usize = 32;
/// Maximum number of gateways and mounts: of one token, which many mounts may share, and of all.
const TOKEN_INTERFACES_MAX: usize = 1024;
const INTERFACES_MAX: usize = 4096;
/// Texts are cut to this many bytes.
const TEXT_BYTES_MAX: usize = 100;

/// A gateway or mount with its last report.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ReportingInterface {
    pub(crate) report: pb::DoorReport,
    /// Time since that report.
    pub(crate) silent: Duration,
}

type InterfacesOfToken = BTreeMap<(String, String), (Instant, pb::DoorReport)>;

#[derive(Debug, Default)]
pub(crate) struct Told {
    notes: Worst<TrailNote>,
    /// By token and then by kind and name, so that no token can change the report of another.
    doors: BTreeMap<u64, InterfacesOfToken>,
}

impl Told {
    pub(super) fn add(&mut self, token: u64, request: pb::TellRequest) -> Result<()> {
        for mut note in request.notes.into_iter().take(SPANS_TOLD_MAX) {
            note.is_operation = true;
            note.spent = note.spent.into_iter().take(SPENT_MAX).collect::<Box<[_]>>().into();
            let names = note.spent.iter_mut().flat_map(|spent| [&mut spent.at, &mut spent.peer]);
            let texts = [
                &mut note.by,
                &mut note.call,
                &mut note.error,
                &mut note.slowest_call,
                &mut note.traceparent,
            ];
            names.chain(texts).for_each(make_harmless);
            self.notes.add(token, note.slowness_us(), note.is_fault, note);
        }
        request.door.map_or(Ok(()), |report| self.add_interface(token, report))
    }

    fn add_interface(&mut self, token: u64, mut report: pb::DoorReport) -> Result<()> {
        if !matches!(&*report.kind, "gateway" | "mount") {
            return Err(Error::bad_argument(
                "only a gateway or a mount may report its status to the masters with this call",
            ));
        }
        [&mut report.name, &mut report.release].into_iter().for_each(make_harmless);
        crate::overview::reported_tasks::limit_tasks(&mut report.tasks);
        report.drives.truncate(DRIVES_MAX);
        for drive in &mut report.drives {
            drive.addresses.truncate(2);
            [&mut drive.path, &mut drive.text]
                .into_iter()
                .chain(&mut drive.addresses)
                .for_each(make_harmless);
        }
        let key = (report.kind.clone(), report.name.clone());
        if self.doors.get_mut(&token).and_then(|doors| doors.remove(&key)).is_none() {
            self.forget_silent_interfaces();
        }
        // A mount that ends with lost writes stays until it is forgotten: somebody has to see that.
        if report.ends && report.lost_files == 0 {
            return Ok(());
        }
        let all: usize = self.doors.values().map(BTreeMap::len).sum();
        let own = self.doors.entry(token).or_default();
        if own.len() >= TOKEN_INTERFACES_MAX || all >= INTERFACES_MAX {
            let limit = if all >= INTERFACES_MAX { INTERFACES_MAX } else { TOKEN_INTERFACES_MAX } as u64;
            return Err(Error::TooLarge {
                what: "the list of gateways and mounts".into(),
                size: limit + 1,
                limit,
            });
        }
        own.insert(key, (Instant::now(), report));
        Ok(())
    }

    fn forget_silent_interfaces(&mut self) {
        self.doors.retain(|_, doors| {
            doors.retain(|_, (at, _)| at.elapsed() < INTERFACE_SILENCE_MAX);
            !doors.is_empty()
        });
    }

    pub(super) fn doors(&mut self) -> Vec<ReportingInterface> {
        self.forget_silent_interfaces();
        let mut all: Vec<_> = self.doors.values().flatten().collect();
        all.sort_by_key(|(key, _)| *key);
        all.into_iter()
            .map(|(_, (at, report))| ReportingInterface { report: report.clone(), silent: at.elapsed() })
            .collect()
    }

    /// The spans of these traces, or all, that were told within `age`.
    pub(super) fn notes(&self, trails: &[u64], age: Duration) -> Vec<TrailNote> {
        self.notes
            .within(age)
            .filter(|note| trails.is_empty() || trails.contains(&note.trail))
            .cloned()
            .collect()
    }
}

fn make_harmless(text: &mut String) {
    let escaped = escape_controls(&text[..text.floor_char_boundary(TEXT_BYTES_MAX)]);
    *text = escaped[..escaped.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(name: &str) -> pb::DoorReport {
        pb::DoorReport { kind: "mount".into(), name: name.into(), ..Default::default() }
    }
    fn names(told: &mut Told) -> Vec<String> {
        told.doors().into_iter().map(|door| door.report.name).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn interfaces_go_when_they_end_or_are_silent() {
        let mut told = Told::default();
        for name in ["ends", "loses", "silent\n"] {
            told.add_interface(1, mount(name)).unwrap();
        }
        told.add_interface(2, pb::DoorReport { ends: true, ..mount("ends") }).unwrap();
        assert_eq!(
            names(&mut told),
            ["ends", "loses", "silent\\n"],
            "another token can't end a gateway's report"
        );
        tokio::time::advance(INTERFACE_SILENCE_MAX / 2).await;
        told.add_interface(1, pb::DoorReport { ends: true, ..mount("ends") }).unwrap();
        told.add_interface(1, pb::DoorReport { ends: true, lost_files: 1, ..mount("loses") }).unwrap();
        tokio::time::advance(INTERFACE_SILENCE_MAX / 2).await;
        assert_eq!(names(&mut told), ["loses"]);
    }

    #[tokio::test(start_paused = true)]
    async fn one_token_gets_a_limited_share() {
        let mut told = Told::default();
        let taken =
            (0..2000).filter(|number| told.add_interface(1, mount(&number.to_string())).is_ok()).count();
        assert_eq!(taken, TOKEN_INTERFACES_MAX);
        told.add_interface(1, mount("7")).unwrap();
        told.add_interface(2, mount("other")).unwrap();
        let mut note = TrailNote::default();
        (note.by, note.spent) = ("\u{1b}".repeat(5000), vec![Default::default(); 5000]);
        told.add(1, pb::TellRequest { notes: vec![note; 100], door: None }).unwrap();
        let kept = told.notes(&[], Duration::ZERO);
        assert_eq!(
            (kept.len(), kept[0].by.len(), kept[0].spent.len()),
            (SPANS_TOLD_MAX, TEXT_BYTES_MAX, SPENT_MAX)
        );
    }
}
