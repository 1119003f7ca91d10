//! Decides from what is on the given directories which drive of the store each one is. The majority decides, so no single file
//! keeps the store from starting.

use std::path::Path;

use anyhow::Result;
use gfs_master::identity;
use gfs_proto::id::ClusterId;

use super::directory;
use super::label::{self, Label};
use crate::exit::usage_error;

/// What a directory says about itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Claim {
    label: Option<Label>,
    /// These have no checksum. They count where the label is missing, as in a store of a release before 0.18.0.
    master_cluster: Option<ClusterId>,
    number: Option<usize>,
    count: Option<usize>,
}

impl Claim {
    pub(super) fn read(path: &Path) -> Self {
        Self {
            label: Label::read(&path.join(label::FILE_NAME)),
            master_cluster: identity::member_of(&path.join(directory::MASTER)).map(|member| member.cluster),
            number: directory::read_drive_number(path),
            count: directory::read_drive_count(path),
        }
    }

    fn store(&self) -> Option<ClusterId> {
        self.label.as_ref().map(|label| label.store).or(self.master_cluster)
    }
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Roster {
    /// `None` for a new store.
    pub(super) store: Option<ClusterId>,
    /// For each position in the store, the index of its directory among the given ones.
    pub(super) order: Vec<usize>,
    /// The indexes of the directories that belong to another store.
    pub(super) foreign: Vec<usize>,
    /// As in the labels; empty without any.
    pub(super) depths: Vec<Option<usize>>,
}

impl Roster {
    pub(super) fn of(paths: &[&Path], claims: &[Claim]) -> Result<Self> {
        let store = choose_store(paths, claims)?;
        let is_foreign = |index: &usize| claims[*index].store().is_some_and(|its| Some(its) != store);
        let (foreign, own): (Vec<usize>, Vec<usize>) = (0..claims.len()).partition(is_foreign);
        let labels = || own.iter().filter_map(|index| claims[*index].label.as_ref());
        // A drive that was away may have an older label, with fewer drives.
        let depths = labels()
            .map(|label| &label.depths)
            .max_by_key(|depths| depths.len())
            .cloned()
            .unwrap_or_default();
        let counts = own.iter().filter_map(|index| claims[*index].count);
        let count =
            if depths.is_empty() { most_common(counts).first().copied().unwrap_or(1) } else { depths.len() };
        if paths.len() < count {
            let path = own.first().map_or(paths[0], |index| paths[*index]).display();
            return Err(usage_error(format!(
                "{path} belongs to a store of {count} drives, but fewer were given: give all of them, including those that have failed"
            )));
        }
        let mut order = vec![None; paths.len()];
        let mut place = |wanted: &dyn Fn(usize) -> Option<usize>| {
            for index in 0..paths.len() {
                let free =
                    wanted(index).filter(|at| order.get(*at) == Some(&None) && !order.contains(&Some(index)));
                free.into_iter().for_each(|at| order[at] = Some(index));
            }
        };
        let labelled =
            |index: usize| Some(claims[index].label.as_ref().filter(|_| !is_foreign(&index))?.number - 1);
        // Of a drive and its replacement, the one that is given at its position keeps it.
        place(&|index| labelled(index).filter(|at| *at == index));
        place(&labelled);
        place(&|index| claims[index].number.filter(|_| !is_foreign(&index))?.checked_sub(1));
        place(&Some);
        let mut others =
            (0..paths.len()).filter(|index| !order.contains(&Some(*index))).collect::<Vec<_>>().into_iter();
        let order = order.into_iter().filter_map(|index| index.or_else(|| others.next())).collect();
        Ok(Self { store, order, foreign, depths })
    }
}

fn choose_store(paths: &[&Path], claims: &[Claim]) -> Result<Option<ClusterId>> {
    match most_common(claims.iter().filter_map(Claim::store))[..] {
        [] => Ok(None),
        [only] => Ok(Some(only)),
        ref tied => {
            let drives_of = |store: &ClusterId| {
                let its = paths.iter().zip(claims).filter(|(_, claim)| claim.store() == Some(*store));
                its.map(|(path, _)| path.display().to_string()).collect::<Vec<_>>().join(" and ")
            };
            Err(usage_error(format!(
                "the drives belong to different stores, and no store has a majority of them ({}): replace the drives of the stores that you don't want with empty drives",
                tied.iter().map(drives_of).collect::<Vec<_>>().join("; ")
            )))
        }
    }
}

/// The values that occur most often, the lowest first.
fn most_common<T: Ord + Copy>(values: impl Iterator<Item = T>) -> Vec<T> {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable();
    let runs = || values.chunk_by(|one, other| one == other);
    let most = runs().map(<[T]>::len).max();
    runs().filter(|run| Some(run.len()) == most).map(|run| run[0]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A word for each directory: `-` is empty, `a2` has the label of drive 2 of store a, and `A2` the files of an older release.
    fn roster(words: &str) -> Result<(Vec<usize>, Vec<usize>), String> {
        let claim = |word: &str| {
            let [letter, digit] = *word.as_bytes() else { return Claim::default() };
            let (store, number) =
                (ClusterId::from_bytes([letter.to_ascii_lowercase(); 16]), usize::from(digit - b'0'));
            match letter.is_ascii_lowercase() {
                true => {
                    Claim { label: Some(Label { store, number, depths: vec![None; 4] }), ..Claim::default() }
                }
                false => {
                    Claim { label: None, master_cluster: Some(store), number: Some(number), count: Some(4) }
                }
            }
        };
        let (paths, claims): (Vec<_>, Vec<_>) =
            words.split(' ').map(|word| (Path::new(word), claim(word))).unzip();
        Roster::of(&paths, &claims)
            .map(|roster| (roster.order, roster.foreign))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn drives_are_recognised_in_any_order() {
        for (words, order, foreign) in [
            ("a3 a4 a1 a2", vec![2, 3, 0, 1], vec![]),
            ("A3 A4 A1 A2", vec![2, 3, 0, 1], vec![]),
            ("- a1 a4 a3", vec![1, 0, 3, 2], vec![]),
            ("a1 a2 a3 A1", vec![0, 1, 2, 3], vec![]),
            ("a1 b1 a3 a4", vec![0, 1, 2, 3], vec![1]),
            ("a2 a2 a1 a3 a4", vec![2, 1, 3, 4, 0], vec![]),
            ("- a1 a2 a3 a4", vec![1, 2, 3, 4, 0], vec![]),
        ] {
            assert_eq!(roster(words), Ok((order, foreign)), "{words}");
        }
    }

    #[test]
    fn start_needs_all_drives_and_a_majority() {
        assert!(roster("a1 a2 a3").unwrap_err().contains("a store of 4 drives"));
        assert!(roster("a1 a2 b3 b4").unwrap_err().contains("(a1 and a2; b3 and b4)"));
    }
}
