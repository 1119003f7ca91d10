//! Decides which deletions belong to a removal, and what each path gets back (docs/develop/decisions/0075).

use std::collections::BTreeMap;

use gfs_types::id::EntryId;

use super::PATHS_MAX;
use super::deletions::{Deletion, Deletions, Remains};
use crate::namespace::trash::Deleted;

/// `rm -r` on a mount and S3 clients delete file by file, and don't say where they begin. A longer pause ends a removal.
const PAUSE_MAX_MS: u64 = 2000;

/// Which deletions to undo.
#[derive(Clone, Copy)]
pub(super) enum Span<'a> {
    Everything,
    /// Those that have emptied the directory. It is in the trash, or has vanished as S3 prefixes do.
    LastRemoval(Option<&'a Deleted>),
}

/// What one path gets back.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Choice {
    pub(super) newest: Deletion,
    /// Whether a delete marker hid the path before the removal.
    pub(super) is_hidden: bool,
    /// The older versions that were removed with it.
    pub(super) older: Vec<EntryId>,
}

pub(super) type Choices = BTreeMap<String, Choice>;

/// The deleted directory at the end of a removal.
#[derive(Clone, Copy)]
pub(super) struct End {
    pub(super) directory: Deletion,
    /// The change counter at which the removal began; 0 if unknown.
    pub(super) began: u64,
}

impl End {
    /// Other deletions belong to another directory at this path.
    fn covers(&self, it: &Deletion) -> bool {
        let directory = &self.directory;
        match self.began {
            0 => {
                (it.deleted_ms, it.deleted_in) <= (directory.deleted_ms, directory.deleted_in)
                    && it.deleted_ms >= directory.created_ms
            }
            began => (began..directory.deleted_in).contains(&it.deleted_in),
        }
    }
}

/// What the deletions of all pages say about the last removal. One page alone would see pauses that other pages fill.
#[derive(Default)]
pub(super) struct Survey {
    /// The first and the last deletion time in each period of `PAUSE_MAX_MS`. No pause fits between them.
    periods: BTreeMap<u64, [u64; 2]>,
    /// When the newest of the deleted files was made.
    made_ms: u64,
}

impl Survey {
    pub(super) fn note(&mut self, deletion: &Deletion, end: Option<End>) {
        if end.is_some_and(|end| !end.covers(deletion)) {
            return;
        }
        if deletion.remains != Remains::Directory {
            self.made_ms = self.made_ms.max(deletion.created_ms);
        }
        for time in times_of(*deletion) {
            let period = self.periods.entry(time / PAUSE_MAX_MS).or_insert([time; 2]);
            *period = [period[0].min(time), period[1].max(time)];
            if self.periods.len() > PATHS_MAX {
                self.periods.pop_first();
            }
        }
    }
}

/// The last deletion of each path.
pub(super) fn choose_all(all: &Deletions) -> Choices {
    all.iter()
        .filter_map(|(key, deletions)| {
            Some((key.clone(), choose(deletions, start_of_last_burst(deletions.iter()))?))
        })
        .collect()
}

/// The last deletion of each path that the last removal took. Needs a `survey` if `all` is one of several pages.
pub(super) fn choose_last_removal(mut all: Deletions, end: Option<End>, survey: Option<&Survey>) -> Choices {
    if let Some(end) = end {
        all.values_mut().for_each(|deletions| deletions.retain(|it| end.covers(it)));
        if end.began > 0 {
            return choose_all(&all);
        }
    }
    let start_ms = match survey {
        Some(survey) => first_after_last_pause(survey.periods.values().flatten().copied().collect()),
        None => start_of_last_burst(all.values().flatten()),
    };
    let mut choices: Choices =
        all.into_iter().filter_map(|(key, deletions)| Some((key, choose(&deletions, start_ms)?))).collect();
    // What was deleted before one of these files was made has never been there together with it.
    let made = choices
        .values()
        .filter(|choice| choice.newest.remains != Remains::Directory)
        .map(|choice| choice.newest.created_ms)
        .chain(survey.map(|survey| survey.made_ms))
        .max();
    choices.retain(|_, choice| choice.newest.deleted_ms >= made.unwrap_or(0));
    choices
}

fn start_of_last_burst<'a>(deletions: impl Iterator<Item = &'a Deletion>) -> u64 {
    first_after_last_pause(deletions.copied().flat_map(times_of).collect())
}

fn times_of(deletion: Deletion) -> impl Iterator<Item = u64> {
    // The removal of a marker leaves no other trace.
    let until =
        if let Remains::Version { hidden_until_ms, .. } = deletion.remains { hidden_until_ms } else { 0 };
    std::iter::once(deletion.deleted_ms).chain((1..u64::MAX).contains(&until).then_some(until))
}

fn first_after_last_pause(mut times: Vec<u64>) -> u64 {
    times.sort_unstable();
    let after_pause =
        times.windows(2).rev().find(|pair| pair[1] - pair[0] > PAUSE_MAX_MS).map(|pair| pair[1]);
    after_pause.or(times.first().copied()).unwrap_or(0)
}

/// Chooses among the deletions of one path from `start_ms` on. Versions are removed in any order.
fn choose(deletions: &[Deletion], start_ms: u64) -> Option<Choice> {
    let late = || deletions.iter().filter(|it| it.deleted_ms >= start_ms);
    let last = *late().max_by_key(|it| (it.deleted_ms, it.deleted_in, it.id))?;
    if !matches!(last.remains, Remains::Version { .. }) {
        return Some(Choice { newest: last, is_hidden: false, older: Vec::new() });
    }
    let with_place = |it: &Deletion| {
        if let Remains::Version { order, hidden_until_ms } = it.remains {
            Some((order, hidden_until_ms, *it))
        } else {
            None
        }
    };
    let mut versions: Vec<_> = late().filter_map(with_place).collect();
    versions.sort_by_key(|(order, ..)| std::cmp::Reverse(*order));
    let &(_, hidden_until_ms, newest) = versions.first()?;
    let older = versions.iter().skip(1).map(|(.., version)| version.id).collect();
    Some(Choice { newest, is_hidden: hidden_until_ms >= start_ms.max(1), older })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(id: u64, created_ms: u64, deleted_ms: u64) -> Deletion {
        Deletion {
            remains: Remains::File,
            id: EntryId::from_raw(id),
            deleted_ms,
            deleted_in: deleted_ms,
            created_ms,
            modified_ms: created_ms,
        }
    }

    fn version(order: u64, deleted_ms: u64, hidden_until_ms: u64) -> Deletion {
        Deletion { remains: Remains::Version { order, hidden_until_ms }, ..file(order, 1, deleted_ms) }
    }

    /// Also checks that pages of one path give the same result.
    fn chosen(files: &[(&str, Deletion)], end: Option<End>) -> Vec<String> {
        let keys = |page: &[(&str, Deletion)], survey: Option<&Survey>| -> Vec<String> {
            let all = page.iter().map(|(key, it)| ((*key).to_owned(), vec![*it])).collect();
            choose_last_removal(all, end, survey).into_keys().collect()
        };
        let mut survey = Survey::default();
        files.iter().for_each(|(_, it)| survey.note(it, end));
        let in_pages: Vec<_> = files.chunks(1).flat_map(|page| keys(page, Some(&survey))).collect();
        assert_eq!(in_pages, keys(files, None));
        in_pages
    }

    #[test]
    fn pause_ends_a_removal() {
        let files = [("a", file(1, 1, 1000)), ("b", file(2, 1, 3001)), ("c", file(3, 1, 5001))];
        assert_eq!(chosen(&files, None), ["b", "c"]);
    }

    #[test]
    fn files_that_never_met_are_not_restored_together() {
        assert_eq!(chosen(&[("a", file(1, 1, 10)), ("b", file(2, 11, 20))], None), ["b"]);
    }

    #[test]
    fn recorded_start_counts_instead_of_pauses() {
        let files = [
            ("a", file(1, 1, 10)),
            ("b", file(2, 1, 12)),
            ("c", file(3, 1, 60_000)),
            ("d", file(4, 1, 60_002)),
        ];
        assert_eq!(chosen(&files, Some(End { directory: file(9, 1, 60_001), began: 11 })), ["b", "c"]);
    }

    #[test]
    fn newest_version_wins_in_any_order_of_removal() {
        let choice =
            choose(&[version(4, 11, 0), version(6, 10, 0), version(2, 12, 0), version(8, 3, 0)], 10).unwrap();
        assert_eq!((choice.newest.id.raw(), choice.is_hidden), (6, false));
        assert_eq!(choice.older, [4, 2].map(EntryId::from_raw));
    }

    #[test]
    fn only_a_marker_that_the_removal_took_hides_a_path() {
        let is_hidden =
            |until| choose_all(&[(String::new(), vec![version(2, 9000, until)])].into())[""].is_hidden;
        assert_eq!([0, 1000, 8000, u64::MAX].map(is_hidden), [false, false, true, true]);
    }
}
