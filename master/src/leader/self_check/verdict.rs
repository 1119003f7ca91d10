//! Turns the answers of the masters to one question into faults.

use std::collections::{BTreeMap, BTreeSet};

use gfs_proto::id::{ChunkHandle, MasterId};
use gfs_proto::pb;
use gfs_state::Table;
use gfs_state::comparison::describe_row;
use gfs_state::schema::checks::Fault;
use gfs_state::schema::format;

pub(super) type Answers = [(MasterId, pb::ExamineReply)];

/// Maximum number of differences that one question reports. After the first, they tell operators little.
const DIFFERENCES_MAX: usize = 4;

fn names(masters: &[MasterId]) -> String {
    masters.iter().map(|master| master.name().to_string()).collect::<Vec<_>>().join(", ")
}

/// The fault if masters disagree about `what`. Those that differ from more than half are wrong.
fn difference<T: PartialEq>(values: &[(MasterId, T)], what: impl FnOnce() -> String) -> Option<Fault> {
    let votes = |value: &T| values.iter().filter(|(_, other)| other == value).count();
    let (_, usual) = values.iter().max_by_key(|(_, value)| votes(value))?;
    if votes(usual) == values.len() {
        return None;
    }
    if 2 * votes(usual) <= values.len() {
        let all: Vec<MasterId> = values.iter().map(|(master, _)| *master).collect();
        let text = format!("{}: no majority among {}", what(), names(&all));
        return Some(Fault { text, masters: Vec::new(), rule: None });
    }
    let masters: Vec<MasterId> =
        values.iter().filter(|(_, value)| value != usual).map(|(master, _)| *master).collect();
    Some(Fault { text: format!("{}: different on {}", what(), names(&masters)), masters, rule: None })
}

/// Commands with different results, and stale rows in caches. A master knows only the results since its start.
pub(super) fn faults_of_history(answers: &Answers) -> Vec<Fault> {
    let mut spans: BTreeMap<(u64, u64), Vec<(MasterId, u32)>> = BTreeMap::new();
    for (master, answer) in answers {
        for results in &answer.results {
            spans.entry((results.after, results.until)).or_default().push((*master, results.crc));
        }
    }
    let differences = spans.iter().filter_map(|((after, until), values)| {
        difference(values, || format!("the results of log entries {} to {until}", after.saturating_add(1)))
    });
    let mut faults: Vec<Fault> = differences.take(DIFFERENCES_MAX).collect();
    for (master, answer) in answers {
        for row in answer.stale_rows.iter().take(DIFFERENCES_MAX) {
            let Some(table) = Table::ALL.get(row.table as usize) else { continue };
            let text = format!("{}: stale in the cache of {}", describe_row(*table, &row.key), master.name());
            faults.push(Fault { text, masters: vec![*master], rule: None });
        }
    }
    faults
}

pub(super) fn are_pages_equal(answers: &Answers) -> bool {
    let summary = |answer: &pb::ExamineReply| (answer.rows, answer.crc, answer.last_key.clone());
    answers.windows(2).all(|pair| summary(&pair[0].1) == summary(&pair[1].1))
}

/// The last key up to which all pages reach; `None` if all reach the end of their table. A master that lacks a row
/// reads further than the others.
pub(super) fn common_end(answers: &Answers) -> Option<&[u8]> {
    answers.iter().filter_map(|(_, answer)| answer.last_key.as_deref()).min()
}

/// Rows of a page that differ, if the answers list each row, and rows that break an invariant.
pub(super) fn faults_of_page(table: Table, answers: &Answers) -> Vec<Fault> {
    let end = common_end(answers);
    let is_common = |key: &[u8]| end.is_none_or(|end| key <= end);
    let mut pages: Vec<(MasterId, BTreeMap<&[u8], u32>)> = Vec::new();
    let mut broken: BTreeMap<(&[u8], &str), Vec<MasterId>> = BTreeMap::new();
    for (master, answer) in answers {
        pages.push((*master, answer.row_checksums.iter().map(|row| (&*row.key, row.crc)).collect()));
        for row in answer.broken_rows.iter().filter(|row| is_common(&row.key)) {
            broken.entry((&*row.key, row.rule.as_str())).or_default().push(*master);
        }
    }
    let keys: BTreeSet<&[u8]> = pages.iter().flat_map(|(_, rows)| rows.keys().copied()).collect();
    let differences = keys.into_iter().filter(|key| is_common(key)).filter_map(|key| {
        let values: Vec<_> = pages.iter().map(|(master, rows)| (*master, rows.get(key))).collect();
        difference(&values, || describe_row(table, key))
    });
    let breaches = broken.into_iter().map(|((key, rule), masters)| {
        let text = format!("{}: {rule} on {}", describe_row(table, key), names(&masters));
        let masters = if masters.len() < answers.len() { masters } else { Vec::new() };
        Fault { text, masters, rule: Some(rule.to_owned()) }
    });
    differences.take(DIFFERENCES_MAX).chain(breaches).collect()
}

/// Chunks about which the masters disagree, among those whose replicas the leader wants to delete.
pub(super) fn faults_of_garbage(replicas: &[pb::ExaminedReplica], answers: &Answers) -> Vec<Fault> {
    let differences = replicas.iter().enumerate().filter_map(|(at, replica)| {
        let values: Vec<_> =
            answers.iter().map(|(master, answer)| (*master, answer.garbage.get(at))).collect();
        difference(&values, || {
            describe_row(Table::Chunk, &format::chunk_key(ChunkHandle::from_raw(replica.handle).chunk()))
        })
    });
    differences.take(DIFFERENCES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers(replies: impl IntoIterator<Item = pb::ExamineReply>) -> Vec<(MasterId, pb::ExamineReply)> {
        (1..).map(MasterId::from_raw).zip(replies).collect()
    }

    fn texts(faults: Vec<Fault>) -> Vec<String> {
        faults.into_iter().map(|fault| format!("{} {:?}", fault.text, fault.masters)).collect()
    }

    fn page(handles: &[u64]) -> pb::ExamineReply {
        let key = |handle: &u64| bytes::Bytes::from(handle.to_be_bytes().to_vec());
        pb::ExamineReply {
            row_checksums: handles
                .iter()
                .map(|handle| pb::RowChecksum { key: key(handle), crc: 7 })
                .collect(),
            last_key: handles.last().map(key),
            ..pb::ExamineReply::default()
        }
    }

    #[test]
    fn missing_row_does_not_make_the_next_page_differ() {
        let pages = answers([page(&[1, 2, 3]), page(&[1, 3, 4]), page(&[1, 2, 3])]);
        assert_eq!(texts(faults_of_page(Table::Chunk, &pages)), ["table chunk, c2: different on m2 [m2]"]);
        assert_eq!(common_end(&pages), Some(&3_u64.to_be_bytes()[..]));
    }

    #[test]
    fn nobody_is_accused_without_a_majority() {
        let pages = answers([page(&[1, 2, 3]), page(&[1, 3, 4])]);
        assert_eq!(
            texts(faults_of_page(Table::Chunk, &pages)),
            ["table chunk, c2: no majority among m1, m2 []"]
        );
    }

    #[test]
    fn results_are_compared_only_where_masters_know_them() {
        let knows = |spans: &[(u64, u32)]| pb::ExamineReply {
            results: spans
                .iter()
                .map(|&(after, crc)| pb::CommandResults { after, until: after + 10, crc })
                .collect(),
            ..pb::ExamineReply::default()
        };
        let restarted = answers([knows(&[(10, 1), (20, 2)]), knows(&[(20, 2)]), knows(&[])]);
        assert_eq!(faults_of_history(&restarted), []);
        let differing = answers([knows(&[(10, 1), (20, 2)]), knows(&[(20, 2)]), knows(&[(20, 3)])]);
        let expected = ["the results of log entries 21 to 30: different on m3 [m3]"];
        assert_eq!(texts(faults_of_history(&differing)), expected);
    }
}
