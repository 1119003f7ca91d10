//! After a restore: decides which of the chunks that a file got in the lost period it gets again.

use std::collections::BTreeMap;

use gfs_proto::id::ChunkHandle;

/// A chunk that the restored state has in the file.
#[derive(Clone, Copy, Debug)]
pub struct KnownChunk {
    pub handle: ChunkHandle,
    pub is_lost: bool,
}

/// The newest orphan that was made for an index of the file.
#[derive(Clone, Copy, Debug)]
pub struct LaterChunk {
    pub handle: ChunkHandle,
    /// The file's chunks after this one are outdated if their handles are lower. `None` if the replica doesn't tell.
    pub supersedes_below: Option<ChunkHandle>,
    pub is_full: bool,
}

/// Puts the later chunk of an index into the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    pub index: usize,
    /// `None` adds the chunk at the end.
    pub replaces: Option<ChunkHandle>,
    pub ends_file: bool,
}

/// The steps, in order, that give a file the content that it had last. Once clients have used the restored file
/// (`is_untouched` is false), only lost chunks give way.
pub fn plan(known: &[KnownChunk], later: &BTreeMap<usize, LaterChunk>, is_untouched: bool) -> Vec<Step> {
    let (mut steps, mut count, mut outdated_below) =
        (Vec::<Step>::new(), known.len(), ChunkHandle::default());
    for (&index, chunk) in later {
        if chunk.handle < outdated_below || index > count {
            continue;
        }
        let old = known[..count.min(known.len())].get(index).filter(|_| index < count);
        let follows_step = steps.last().is_some_and(|step| step.index + 1 == index && step.ends_file);
        // A chunk with a higher handle was made later, so the orphan would bring back older content.
        let gives_way = |old: &KnownChunk| old.handle < chunk.handle && (old.is_lost || is_untouched);
        if !old.map_or(is_untouched || follows_step, gives_way) {
            continue;
        }
        let rest = known.get(index + 1..count).unwrap_or_default();
        let ends_file = match chunk.supersedes_below {
            Some(below) => rest.iter().all(|next| next.handle < below && gives_way(next)),
            // Guard truncation_inferred: a full copy, or one with copies after it, shows no truncation.
            None => {
                rest.is_empty()
                    || (!chunk.is_full
                        && rest.iter().all(|next| next.is_lost && gives_way(next))
                        && later.range(index + 1..).next().is_none())
            }
        };
        if ends_file {
            count = index + 1;
        }
        outdated_below = outdated_below.max(chunk.supersedes_below.unwrap_or_default());
        steps.push(Step { index, replaces: old.map(|old| old.handle), ends_file });
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The handles of a file of the chunks 1 to 3 after the plan. `later` has index, handle and what it supersedes.
    fn after(lost: &[u64], later: &[(usize, u64, u64)], is_untouched: bool) -> Vec<u64> {
        let known = [1, 2, 3]
            .map(|raw| KnownChunk { handle: ChunkHandle::from_raw(raw), is_lost: lost.contains(&raw) });
        let chunk = |&(index, raw, below): &(usize, u64, u64)| {
            let supersedes_below = (below > 0).then(|| ChunkHandle::from_raw(below));
            (index, LaterChunk { handle: ChunkHandle::from_raw(raw), supersedes_below, is_full: true })
        };
        let later: BTreeMap<_, _> = later.iter().map(chunk).collect();
        let mut file = vec![1, 2, 3];
        for Step { index, replaces, ends_file } in plan(&known, &later, is_untouched) {
            assert_eq!(replaces.map(ChunkHandle::raw), file.get(index).copied());
            let end = if ends_file { file.len() } else { index + 1 };
            file.splice(index..end, [later[&index].handle.raw()]);
        }
        file
    }

    #[test]
    fn copies_on_write_never_shorten_a_file() {
        assert_eq!(after(&[1, 2, 3], &[(0, 10, 1), (1, 11, 2), (2, 12, 3)], true), [10, 11, 12]);
        assert_eq!(after(&[1, 2, 3], &[(0, 10, 1)], true), [10, 2, 3]);
        assert_eq!(after(&[1, 2, 3], &[(0, 10, 0)], false), [10, 2, 3]);
    }

    #[test]
    fn file_follows_its_truncations_and_its_growth() {
        assert_eq!(after(&[], &[(3, 10, 10), (4, 11, 11)], true), [1, 2, 3, 10, 11]);
        assert_eq!(after(&[2, 3], &[(1, 10, 10), (2, 11, 11)], true), [1, 10, 11]);
        assert_eq!(after(&[], &[(0, 12, 12), (3, 10, 10), (1, 9, 2)], true), [12]);
        assert_eq!(after(&[], &[(4, 11, 11)], true), [1, 2, 3], "no file gets a hole");
    }

    #[test]
    fn lost_chunk_does_not_give_way_to_an_older_orphan() {
        let known = |raw| KnownChunk { handle: ChunkHandle::from_raw(raw), is_lost: true };
        let orphan = LaterChunk { handle: ChunkHandle::from_raw(10), supersedes_below: None, is_full: false };
        let later = BTreeMap::from([(0, orphan)]);
        assert_eq!(plan(&[known(20)], &later, false), []);
        assert!(!plan(&[known(1), known(20)], &later, false)[0].ends_file);
    }

    #[test]
    fn what_clients_may_have_used_stays() {
        assert_eq!(after(&[], &[(0, 10, 1), (3, 11, 11)], false), [1, 2, 3]);
        assert_eq!(after(&[3], &[(2, 10, 10), (3, 11, 11)], false), [1, 2, 10, 11]);
    }
}
