//! Judges the files of `mounted-ends` in which all hosts overwrite pages while they set the file's length.
//!
//! That length is always [`FILE_BYTES`], and no write goes beyond it. So in every order of the calls a file never shrinks, and each
//! page ends with the content of a write that no acknowledged write has followed. Writes cover whole pages, because a kernel saves
//! whole pages of a mapped file.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ends::{self, Content, FileId, Reply, Step, Way, has_failed, record, reply};
use crate::history::verdict::Verdict;

pub(crate) const PAGE_BYTES: u16 = 4096;
pub(crate) const CHUNK_BYTES: u64 = 256 << 10;
/// Clients write the last pages of the first chunk, and the first pages of the second one.
pub(crate) const OFFSETS: [u64; 4] = {
    let page = PAGE_BYTES as u64;
    [CHUNK_BYTES - 2 * page, CHUNK_BYTES - page, CHUNK_BYTES, CHUNK_BYTES + page]
};
pub(crate) const FILE_BYTES: u64 = OFFSETS[3] + PAGE_BYTES as u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) file: FileId,
    pub(crate) change: Change,
    pub(crate) way: Way,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Change {
    Write(Written),
    /// `ftruncate`, `File::truncate` or `gfs truncate`.
    Truncate,
    /// `fallocate` or `File::extend`.
    Allocate,
}

/// Pages in a row, each filled by a record with this tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Written {
    pub(crate) offset: u64,
    pub(crate) pages: u16,
    pub(crate) tag: u64,
}

impl Written {
    pub(crate) fn bytes(self) -> Vec<u8> {
        record(self.tag, PAGE_BYTES.into()).repeat(self.pages.into())
    }

    fn end(self) -> u64 {
        self.offset + u64::from(self.pages) * u64::from(PAGE_BYTES)
    }
}

impl Call {
    /// The length that the file has at least after this call.
    fn end(self) -> u64 {
        match self.change {
            Change::Write(written) if self.way != Way::Mapped => written.end(),
            Change::Write(_) | Change::Truncate | Change::Allocate => FILE_BYTES,
        }
    }
}

/// Judges the calls of a history that concern these files.
pub(super) fn check(operations: &[Step], verdict: &mut Verdict) {
    let (mut changes, mut contents) = (BTreeMap::<FileId, Vec<_>>::new(), BTreeMap::new());
    for step in operations.iter().filter(|step| !has_failed(step)) {
        if let ends::Call::Pages(call) = step.call {
            changes.entry(call.file).or_default().push((call, step));
        } else if let (ends::Call::PagesContent { file }, Some(Reply::Content(content))) =
            (&step.call, reply(step))
        {
            contents.insert(*file, content);
        }
    }
    for (file, changes) in changes {
        let Some(content) = contents.get(&file) else {
            verdict.doubt(format!("the pages of {file:?} were not read back"));
            continue;
        };
        let faults = OFFSETS.into_iter().filter_map(|offset| check_page(&changes, content, offset));
        for fault in check_bounds(&changes, content).into_iter().chain(faults) {
            verdict.violation(format!("{fault}, in the pages of {file:?}"));
        }
    }
}

/// The file has the length that calls gave it, and only zeros outside the pages.
fn check_bounds(changes: &[(Call, &Step)], content: &Content) -> Option<String> {
    let acknowledged = changes.iter().filter(|(_, step)| reply(step).is_some());
    let reached = acknowledged.map(|(call, _)| call.end()).max().unwrap_or(0);
    if !(reached..=FILE_BYTES).contains(&content.length) {
        return Some(format!("length: {} bytes, after a call that left {reached}", content.length));
    }
    let mut starts = content.records.iter().map(|found| found.start).chain(content.damage);
    starts.find(|start| !OFFSETS.contains(start)).map(|start| format!("moved: data begins at {start}"))
}

fn check_page(changes: &[(Call, &Step)], content: &Content, offset: u64) -> Option<String> {
    let covering = |(call, step): &(Call, _)| match call.change {
        Change::Write(written) if (written.offset..written.end()).contains(&offset) => {
            Some((written.tag, *step))
        }
        Change::Write(_) | Change::Truncate | Change::Allocate => None,
    };
    let mut last: Vec<(u64, &Step)> = changes.iter().filter_map(covering).collect();
    let newest_ns =
        last.iter().filter(|(_, step)| reply(step).is_some()).map(|(_, step)| step.called_at_ns).max();
    last.retain(|(_, step)| reply(step).is_none() || step.returned_at_ns >= newest_ns);
    let tags: Vec<_> = last.iter().map(|(tag, _)| *tag).collect();
    if content.damage == Some(offset) {
        // The kernel may save a mapped page, or read it again, while the program is filling it.
        let is_mapped = last.iter().any(|(_, step)| step.call.way() == Some(Way::Mapped));
        let may_be_torn = is_mapped && (last.len() > 1 || newest_ns.is_none());
        return (!may_be_torn).then(|| format!("torn: the page at {offset} is none of {tags:?}"));
    }
    let found = content.records.iter().find(|found| found.start == offset).map(|found| found.tag);
    let is_unread = content.damage.is_some_and(|damage| damage < offset);
    let is_right = is_unread || found.map_or(newest_ns.is_none(), |tag| tags.contains(&tag));
    (!is_right).then(|| format!("lost: the page at {offset} has {found:?}, and none of {tags:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::outcome::Outcome;
    use crate::history::{Event, pair_up};

    const FILE: FileId = FileId { round: 0, name: 0 };

    /// The kinds of the findings about a last page that is written twice. The second write, which begins at 5, is acknowledged.
    fn findings(way: Way, first_returns_at_ns: Option<u64>, page: &[u8]) -> Vec<String> {
        let change = |tag| Change::Write(Written { offset: OFFSETS[3], pages: 1, tag });
        let write = |tag| ends::Call::Pages(Call { file: FILE, change: change(tag), way });
        let bytes = [&vec![0; usize::try_from(OFFSETS[3]).unwrap()], page].concat();
        let content = Reply::Content(Content::scan(&bytes, CHUNK_BYTES));
        let steps = [
            (1, first_returns_at_ns, write(1), Reply::Done),
            (5, Some(7), write(2), Reply::Done),
            (8, Some(9), ends::Call::PagesContent { file: FILE }, content),
        ];
        let mut events = BTreeMap::new();
        for (process, (at_ns, returns_at_ns, call, value)) in (0..).zip(steps) {
            events.insert(at_ns, Event::Call { process, at_ns, call });
            if let Some(at_ns) = returns_at_ns {
                events.insert(at_ns, Event::Return { process, at_ns, outcome: Outcome::Ok { value } });
            }
        }
        let mut verdict = Verdict::new();
        check(&pair_up(events.into_values().collect::<Vec<_>>()).unwrap(), &mut verdict);
        verdict.findings.iter().map(|finding| finding.split(':').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn page_has_a_write_that_none_has_followed() {
        let [one, two] = [1, 2].map(|tag| record(tag, PAGE_BYTES.into()));
        assert_eq!(findings(Way::Fsync, Some(2), &two), [""; 0]);
        assert_eq!(findings(Way::Fsync, Some(2), &one), ["lost"]);
        assert_eq!(findings(Way::Fsync, Some(6), &one), [""; 0]);
        assert_eq!(findings(Way::Fsync, None, &one), [""; 0]);
        assert_eq!(findings(Way::Fsync, None, &vec![0; one.len()]), ["lost"]);
        assert_eq!(findings(Way::Fsync, None, &[]), ["length", "lost"]);
    }

    #[test]
    fn only_a_race_with_a_mapped_write_tears_a_page() {
        let mut torn = record(2, PAGE_BYTES.into());
        *torn.last_mut().unwrap() = 0;
        assert_eq!(findings(Way::Fsync, Some(6), &torn), ["torn"]);
        assert_eq!(findings(Way::Mapped, Some(2), &torn), ["torn"]);
        assert_eq!(findings(Way::Mapped, Some(6), &torn), [""; 0]);
    }
}
