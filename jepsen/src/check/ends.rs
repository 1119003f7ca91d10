//! Judges files that only grow, by all the ways at once: appends with and without padding, and extensions.
//!
//! The last content of a file gives each record its place. Then each operation must begin at or behind the length that earlier
//! operations have reached, and each snapshot must be the beginning of that content, at one moment for all files.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::{History, count, count_writes, doubt_without, pages, read};
use crate::history::Operation;
use crate::history::outcome::Outcome;
use crate::history::verdict::Verdict;

/// The files of each round. A large snapshot copies many entries between them.
pub(crate) const NAMES: [&str; 2] = ["a", "z"];
/// A record begins with its tag and its length, in hexadecimal digits.
pub(crate) const HEAD_BYTES: usize = 24;

/// A file: its round, and its place in [`NAMES`] or among the round's files of pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FileId {
    pub(crate) round: u64,
    pub(crate) name: usize,
}

/// How a file is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Way {
    Sdk,
    /// The SDK's record append.
    Padded,
    /// On a mount, and then `close`, `fsync` or `fdatasync`.
    Close,
    Fsync,
    Fdatasync,
    /// On a mount, with `O_SYNC` or `O_DSYNC`.
    SyncFlag,
    DataSyncFlag,
    /// On a mount with `-o sync`, without any other sync.
    SyncMount,
    /// On a mount, with `O_DIRECT` and then `fsync`.
    Direct,
    /// On a mount, with `ftruncate`, `mmap` and `msync`.
    Mapped,
    /// `gfs append`, which pads, or `gfs truncate`.
    Command,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Call {
    Append {
        file: FileId,
        tag: u64,
        length: usize,
        way: Way,
    },
    /// `File::extend`, or `fallocate`.
    Extend {
        file: FileId,
        length: u64,
        way: Way,
    },
    Length {
        file: FileId,
    },
    /// Of the directory of a round.
    Snapshot {
        round: u64,
        tag: u64,
    },
    /// After the faults: of a file, or of its copy in the snapshot with this tag.
    Content {
        file: FileId,
        snapshot: Option<u64>,
    },
    /// Changes a file of pages.
    Pages(pages::Call),
    /// Of a file of pages, after the faults.
    PagesContent {
        file: FileId,
    },
}

impl Call {
    /// `None` if the call changes no file.
    pub(crate) fn way(&self) -> Option<Way> {
        match *self {
            Self::Append { way, .. } | Self::Extend { way, .. } | Self::Pages(pages::Call { way, .. }) => {
                Some(way)
            }
            Self::Length { .. }
            | Self::Snapshot { .. }
            | Self::Content { .. }
            | Self::PagesContent { .. } => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Reply {
    Done,
    At(u64),
    Length(u64),
    Content(Content),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Content {
    chunk_bytes: u64,
    pub(super) length: u64,
    /// Zeros lie between them.
    pub(super) records: Vec<Found>,
    /// The first byte that is neither zero nor part of a whole record.
    pub(super) damage: Option<u64>,
    /// Recorded only by `mounted-ends`. `ends` also runs in the simulation, where a wrong clock can give two writes the same time.
    #[serde(default)]
    pub(crate) modified: Option<SystemTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Found {
    pub(super) tag: u64,
    pub(super) start: u64,
    end: u64,
}

/// A record of more than [`HEAD_BYTES`]. It has no zero.
pub(crate) fn record(tag: u64, length: usize) -> Vec<u8> {
    let head = format!("{tag:016x}{length:08x}");
    let mut bytes = head.repeat(length.div_ceil(HEAD_BYTES)).into_bytes();
    bytes.truncate(length);
    bytes
}

impl Content {
    pub(crate) fn scan(bytes: &[u8], chunk_bytes: u64) -> Self {
        const ZEROS: [u8; 4096] = [0; 4096];
        let mut content = Self { chunk_bytes, length: bytes.len() as u64, ..Self::default() };
        let mut rest = bytes;
        while !rest.is_empty() {
            let start = (bytes.len() - rest.len()) as u64;
            if let Some(behind) = rest.strip_prefix(&ZEROS).or_else(|| rest.strip_prefix(&[0])) {
                rest = behind;
            } else if let Some((tag, length)) = whole_record(rest) {
                content.records.push(Found { tag, start, end: start + length as u64 });
                rest = &rest[length..];
            } else {
                content.damage = Some(start);
                break;
            }
        }
        content
    }

    /// Where each run of zeros ends.
    fn ends_of_zeros(&self) -> impl Iterator<Item = u64> {
        let starts = [0].into_iter().chain(self.records.iter().map(|found| found.end));
        let ends = self.records.iter().map(|found| found.start).chain([self.damage.unwrap_or(self.length)]);
        starts.zip(ends).filter(|(start, end)| start < end).map(|(_, end)| end)
    }
}

/// The tag and length of the record with which these bytes begin.
fn whole_record(bytes: &[u8]) -> Option<(u64, usize)> {
    let (tag, length) = str::from_utf8(bytes.get(..HEAD_BYTES)?).ok()?.split_at_checked(16)?;
    let (tag, length) = (u64::from_str_radix(tag, 16).ok()?, usize::from_str_radix(length, 16).ok()?);
    (length > HEAD_BYTES && bytes.get(..length)? == record(tag, length)).then_some((tag, length))
}

pub(super) type Step = Operation<Call, Reply>;

pub(super) fn has_failed(step: &Step) -> bool {
    matches!(step.outcome, Outcome::Fail { .. })
}

pub(super) fn reply(step: &Step) -> Option<&Reply> {
    match &step.outcome {
        Outcome::Ok { value } => Some(value),
        Outcome::Fail { .. } | Outcome::Info { .. } => None,
    }
}

/// What the history says about one file.
#[derive(Default)]
struct Story<'a> {
    /// Appends, extensions and questions for the length.
    steps: Vec<&'a Step>,
    last: Option<&'a Content>,
    /// By the tags of the snapshots.
    copies: BTreeMap<u64, &'a Content>,
    /// The greatest length that was known at each time.
    reached: BTreeMap<u64, u64>,
}

/// Judges a history of the workload `ends`.
///
/// # Errors
/// The text is no such history.
pub(crate) fn check(text: &str) -> Result<Verdict> {
    let mut verdict = Verdict::new();
    let History { operations, healed_ns } = read::<Call, Reply>(text, &mut verdict)?;
    let appends = || operations.iter().filter(|step| matches!(step.call, Call::Append { .. }));
    count(&mut verdict, &operations, healed_ns);
    count_writes(&mut verdict, appends());
    doubt_without(&mut verdict, "append", appends(), healed_ns);
    let mut stories = BTreeMap::<FileId, Story<'_>>::new();
    let mut snapshots = BTreeMap::new();
    for step in &operations {
        match (&step.call, reply(step)) {
            (Call::Append { file, .. } | Call::Extend { file, .. } | Call::Length { file }, _) => {
                stories.entry(*file).or_default().steps.push(step);
            }
            (Call::Snapshot { round, tag }, _) => {
                snapshots.insert(*tag, (*round, step));
            }
            (Call::Content { file, snapshot }, Some(Reply::Content(content))) => {
                let story = stories.entry(*file).or_default();
                match snapshot {
                    Some(tag) => {
                        story.copies.insert(*tag, content);
                    }
                    None => story.last = Some(content),
                }
            }
            (Call::Content { file, .. }, _) => verdict.doubt(format!("{file:?} was not read back")),
            (Call::Pages(_) | Call::PagesContent { .. }, _) => {}
        }
        if let Some(way) = reply(step).and(step.call.way()) {
            verdict.count(&format!("ways.{way:?}"), 1);
        }
    }
    pages::check(&operations, &mut verdict);
    for (file, story) in &mut stories {
        let Some(last) = story.last else {
            verdict.doubt(format!("{file:?} was not read back"));
            continue;
        };
        let mut faults = story.check_content(last);
        story.find_reached_lengths(last, &snapshots);
        faults.extend(story.check_order(last));
        faults.extend(story.check_times().filter(|_| !text.contains("begin clock")));
        faults.into_iter().for_each(|fault| verdict.violation(format!("{fault}, in {file:?}")));
    }
    for (tag, (round, step)) in snapshots {
        let files = stories.range(FileId { round, name: 0 }..=FileId { round, name: usize::MAX });
        let files: Vec<_> = files.map(|(_, story)| story).filter(|story| story.last.is_some()).collect();
        if let Some(fault) = check_snapshot(tag, step, &files) {
            verdict.violation(format!("snapshot: {tag} of round {round} {fault}"));
        }
    }
    Ok(verdict)
}

impl Story<'_> {
    fn appends(&self) -> BTreeMap<u64, &Step> {
        let tagged = self.steps.iter().filter_map(|step| match step.call {
            Call::Append { tag, .. } => Some((tag, *step)),
            Call::Extend { .. }
            | Call::Length { .. }
            | Call::Snapshot { .. }
            | Call::Content { .. }
            | Call::Pages(_)
            | Call::PagesContent { .. } => None,
        });
        tagged.collect()
    }

    /// Each acknowledged record is there once, and whole. Only padding and extensions make zeros.
    fn check_content(&self, last: &Content) -> Vec<String> {
        let mut faults: Vec<_> =
            last.damage.iter().map(|at| format!("torn: no whole record at {at}")).collect();
        let mut appends = self.appends();
        for Found { tag, start, .. } in &last.records {
            match appends.remove(tag) {
                None => faults.push(format!("twice: record {tag} at {start} is repeated or foreign")),
                Some(step) if has_failed(step) => faults.push(format!("refused: record {tag} is at {start}")),
                Some(step) if matches!(reply(step), Some(Reply::At(at)) if at != start) => {
                    faults.push(format!("moved: record {tag} is at {start}, not {:?}", reply(step)));
                }
                Some(_) => {}
            }
        }
        let lost = appends.iter().filter(|(_, step)| reply(step).is_some() && last.damage.is_none());
        faults.extend(lost.map(|(tag, _)| format!("lost: record {tag}")));
        let (mut extensions, mut is_padded) = (BTreeSet::new(), false);
        for step in self.steps.iter().filter(|step| !has_failed(step)) {
            if let Call::Extend { length, .. } = step.call {
                extensions.insert(length);
            }
            is_padded |= matches!(step.call, Call::Append { way: Way::Padded | Way::Command, .. });
        }
        let is_explained =
            |end: &u64| extensions.contains(end) || (is_padded && end.is_multiple_of(last.chunk_bytes));
        let unexplained = last.ends_of_zeros().filter(|end| !is_explained(end));
        faults.extend(unexplained.map(|end| format!("zeros: nothing explains those before {end}")));
        faults
    }

    /// Programs that copy trees skip a file whose modification time is unchanged.
    fn check_times(&self) -> Option<String> {
        let mut records_at = BTreeMap::new();
        self.copies.iter().find_map(|(tag, copy)| {
            let records = *records_at.entry(copy.modified?).or_insert(copy.records.len());
            (records != copy.records.len())
                .then(|| format!("time: snapshot {tag} has that of another content"))
        })
    }

    fn find_reached_lengths(&mut self, last: &Content, snapshots: &BTreeMap<u64, (u64, &Step)>) {
        let ends: BTreeMap<_, _> = last.records.iter().map(|found| (found.tag, found.end)).collect();
        let by_step = self.steps.iter().filter_map(|step| {
            let length = match (&step.call, reply(step)?) {
                (Call::Append { tag, .. }, _) => *ends.get(tag)?,
                (Call::Extend { length, .. }, _) | (_, Reply::Length(length)) => *length,
                _ => return None,
            };
            Some((step.returned_at_ns?, length))
        });
        let by_copy =
            |(tag, copy): (&u64, &&Content)| Some((snapshots.get(tag)?.1.returned_at_ns?, copy.length));
        let in_time: BTreeSet<_> = by_step.chain(self.copies.iter().filter_map(by_copy)).collect();
        let mut greatest = 0;
        for (at_ns, length) in in_time {
            greatest = length.max(greatest);
            self.reached.insert(at_ns, greatest);
        }
    }

    fn reached_before(&self, at_ns: u64) -> u64 {
        self.reached.range(..at_ns).next_back().map_or(0, |(_, length)| *length)
    }

    /// Nothing begins before the end that the file had at its call, and no length lies within a record.
    fn check_order(&self, last: &Content) -> Vec<String> {
        let mut faults = Vec::new();
        let starts: BTreeMap<_, _> = last.records.iter().map(|found| (found.tag, found.start)).collect();
        for step in &self.steps {
            let seen = match (&step.call, reply(step)) {
                (Call::Append { tag, .. }, _) => starts.get(tag),
                (_, Some(Reply::Length(length))) => Some(length),
                _ => None,
            };
            let (Some(&seen), reached) = (seen, self.reached_before(step.called_at_ns)) else { continue };
            if seen < reached {
                faults.push(format!("stale: {:?} met the end at {seen}, which was at {reached}", step.call));
            }
            let next = last.records.partition_point(|found| found.end <= seen);
            if last.records.get(next).is_some_and(|found| found.start < seen) {
                faults.push(format!("torn: the length {seen} lies within a record"));
            }
        }
        let reached = self.reached_before(u64::MAX);
        if last.length < reached {
            faults.push(format!("cut: {} bytes are left of {reached}", last.length));
        }
        faults
    }
}

/// What is wrong with a snapshot of these files, if anything.
fn check_snapshot(tag: u64, step: &Step, files: &[&Story<'_>]) -> Option<String> {
    let copies: Vec<_> = files.iter().filter_map(|story| Some((*story, *story.copies.get(&tag)?))).collect();
    if copies.is_empty() {
        return (reply(step).is_some() && !files.is_empty()).then(|| "is lost".into());
    }
    if has_failed(step) {
        return Some("was refused, but exists".into());
    }
    // The snapshot was taken after its call, and after those of all its records.
    let mut earliest_ns = step.called_at_ns;
    for (story, copy) in &copies {
        let last = story.last?;
        let before_end = last.records.iter().take_while(|found| found.start < copy.length);
        if last.damage.is_none() && (copy.damage.is_some() || !before_end.eq(&copy.records)) {
            return Some(format!("is not the first {} bytes of its source, in whole records", copy.length));
        }
        let appends = story.appends();
        let calls = copy.records.iter().filter_map(|found| Some(appends.get(&found.tag)?.called_at_ns));
        earliest_ns = calls.fold(earliest_ns, u64::max);
    }
    let mut lengths = copies.iter().map(|(story, copy)| (copy.length, story.reached_before(earliest_ns)));
    let (length, reached) = lengths.find(|(length, reached)| length < reached)?;
    Some(format!("has {length} bytes of a file that had {reached} before the snapshot was taken"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Event;

    const A: FileId = FileId { round: 0, name: 0 };
    const Z: FileId = FileId { round: 0, name: 1 };

    fn append(file: FileId, tag: u64) -> (Call, Reply) {
        (Call::Append { file, tag, length: 30, way: Way::Sdk }, Reply::Done)
    }

    fn content(file: FileId, snapshot: Option<u64>, parts: &[&[u8]]) -> (Call, Reply) {
        (Call::Content { file, snapshot }, Reply::Content(Content::scan(&parts.concat(), 100)))
    }

    /// The kinds of the findings about steps that succeed one after the other. A snapshot lasts until the end.
    fn findings(steps: &[(Call, Reply)]) -> Vec<String> {
        let mut events = Vec::new();
        for (process, (call, value)) in (0..).zip(steps.iter().cloned()) {
            let lasts = matches!(call, Call::Snapshot { .. });
            events.push(Event::Call { process, at_ns: 2 * process, call });
            if !lasts {
                events.push(Event::Return {
                    process,
                    at_ns: 2 * process + 1,
                    outcome: Outcome::Ok { value },
                });
            }
        }
        let text: String = events.iter().map(|event| serde_json::to_string(event).unwrap() + "\n").collect();
        let findings = check(&text).unwrap().findings;
        findings.iter().map(|finding| finding.split(':').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn each_wrong_content_is_found() {
        let [one, two] = [1, 2].map(|tag| record(tag, 30));
        let extend = (Call::Extend { file: A, length: 40, way: Way::Sdk }, Reply::Done);
        let cases: [(&[&[u8]], &[&str]); 7] = [
            (&[&one, &[0; 10], &two], &[]),
            (&[&one, &[0; 10]], &["lost"]),
            (&[&one, &[0; 10], &two, &two], &["twice"]),
            (&[&one, &[0; 10], &two[..29]], &["torn"]),
            (&[&one, &[0; 11], &two], &["zeros"]),
            (&[&one, &two], &["stale"]),
            (&[&one], &["lost", "cut"]),
        ];
        for (parts, expected) in cases {
            let steps = [append(A, 1), extend.clone(), append(A, 2), content(A, None, parts)];
            assert_eq!(findings(&steps), expected);
        }
    }

    #[test]
    fn length_is_current_and_ends_a_record() {
        for (length, expected) in [(30, &[][..]), (0, &["stale"]), (40, &["stale", "torn"])] {
            let ask = (Call::Length { file: A }, Reply::Length(length));
            let last = content(A, None, &[&record(1, 30), &record(2, 30)]);
            let mut found = findings(&[append(A, 1), ask, append(A, 2), last]);
            found.sort();
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn snapshots_with_other_records_have_other_times() {
        let [one, two] = [1, 2].map(|tag| record(tag, 30));
        let copy = |tag, bytes: &[u8], seconds| {
            let modified = Some(SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(seconds));
            let content = Content { modified, ..Content::scan(bytes, 100) };
            (Call::Content { file: A, snapshot: Some(tag) }, Reply::Content(content))
        };
        for (seconds, expected) in [(2, &[][..]), (1, &["time"])] {
            let copies = [copy(8, &one, 1), copy(9, &[one.as_slice(), &two].concat(), seconds)];
            let steps =
                [&[append(A, 1), append(A, 2), content(A, None, &[&one, &two])][..], &copies].concat();
            assert_eq!(findings(&steps), expected);
        }
    }

    #[test]
    fn snapshot_is_one_moment_of_all_files() {
        let [one, two, three] = [1, 2, 3].map(|tag| record(tag, 30));
        let both = [one.as_slice(), &two].concat();
        let cases: [(&[u8], &[u8], bool); 5] = [
            (&one, &[], true),
            (&both, &three, true),
            (&[], &[], false),
            (&one, &three, false),
            (&both[..40], &[], false),
        ];
        for (first, second, is_good) in cases {
            let snapshot = (Call::Snapshot { round: 0, tag: 9 }, Reply::Done);
            let mut steps = vec![append(A, 1), snapshot, append(A, 2), append(Z, 3)];
            steps.extend([content(A, Some(9), &[first]), content(Z, Some(9), &[second])]);
            steps.extend([content(A, None, &[&both]), content(Z, None, &[&three])]);
            assert_eq!(findings(&steps), if is_good { &[][..] } else { &["snapshot"] });
        }
    }
}
