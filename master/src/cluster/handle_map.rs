//! A sorted map from chunk handles to small values, in two or three bytes for each entry (docs/develop/decisions/0041). The
//! masters keep such an entry for every replica in the cluster; a `BTreeMap` would take fifty bytes.
//!
//! Entries are packed in blocks. A block stores the distance of each handle from the one before, a list of the
//! different kinds of values, and for each entry the number of its kind and its own number. Each of these columns
//! has just as many bits as its largest value needs. The block that was changed last is kept unpacked.

use std::collections::BTreeMap;
use std::fmt::Debug;

use gfs_proto::id::ChunkHandle;

/// A block is split in halves at this number of entries. Larger blocks save little, and take longer to search.
const BLOCK_MAX: usize = 1024;
/// A block with fewer entries joins the one before it, so that deletions free memory.
const BLOCK_MIN: usize = 64;

/// A search decodes at most this many entries of a block.
const STRIDE: usize = 32;

/// A value of a [`PackedMap`]: a kind that many values share, and a number that differs.
pub(crate) trait Packable: Copy + PartialEq + Debug {
    type Kind: Copy + PartialEq + Debug;

    fn split(self) -> (Self::Kind, u64);
    /// Rebuilds a value from the two parts that `split` returned.
    fn join(kind: Self::Kind, number: u64) -> Self;
}

impl Packable for () {
    type Kind = ();

    fn split(self) -> ((), u64) {
        ((), 0)
    }
    fn join((): (), _: u64) {}
}

pub(crate) type PackedSet = PackedMap<()>;
type Entries<V> = Vec<(ChunkHandle, V)>;

#[derive(Debug)]
pub(crate) struct PackedMap<V: Packable> {
    /// The key of a block is at most its first handle, and greater than all handles of the blocks before it.
    blocks: BTreeMap<ChunkHandle, Block<V::Kind>>,
    /// The key and the entries of the unpacked block. In `blocks` this key has an empty block.
    open: Option<(ChunkHandle, Entries<V>)>,
    len: usize,
}

impl<V: Packable> Default for PackedMap<V> {
    fn default() -> Self {
        Self { blocks: BTreeMap::new(), open: None, len: 0 }
    }
}

impl<V: Packable> PackedMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }
    pub(crate) fn contains(&self, handle: ChunkHandle) -> bool {
        self.get(handle).is_some()
    }

    /// Has a fast path for an empty map, because the scan looks up every chunk in maps that are usually empty.
    #[inline]
    pub(crate) fn get(&self, handle: ChunkHandle) -> Option<V> {
        if self.is_empty() { None } else { self.search(handle) }
    }

    fn search(&self, handle: ChunkHandle) -> Option<V> {
        if let Some((_, entries)) = &self.open
            && let (Some((first, _)), Some((last, _))) = (entries.first(), entries.last())
            && (*first..=*last).contains(&handle)
        {
            return Some(entries[position(entries, handle).ok()?].1);
        }
        self.blocks.range(..=handle).next_back()?.1.get(handle)
    }

    /// The entries from this handle on, in order.
    pub(crate) fn iter_from(&self, from: ChunkHandle) -> impl Iterator<Item = (ChunkHandle, V)> {
        let first = self.blocks.range(..=from).next_back().map_or(from, |(key, _)| *key);
        self.blocks.range(first..).flat_map(move |(key, block)| {
            let open = self.open_entries(*key).map_or(&[][..], Vec::as_slice);
            open[open.partition_point(|(handle, _)| *handle < from)..]
                .iter()
                .copied()
                .chain(block.entries_from(from))
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ChunkHandle, V)> {
        self.iter_from(ChunkHandle::default())
    }
    pub(crate) fn handles(&self) -> impl Iterator<Item = ChunkHandle> {
        self.iter().map(|(handle, _)| handle)
    }

    /// Sets or removes the value of a handle. Returns the value before.
    pub(crate) fn set(&mut self, handle: ChunkHandle, value: Option<V>) -> Option<V> {
        // A report is in order, and so are new chunks.
        if let (Some(value), Some((key, entries))) = (value, &mut self.open)
            && entries.last().is_some_and(|(last, _)| *last < handle)
            && self.blocks.last_key_value().is_some_and(|(last, _)| last == key)
        {
            entries.push((handle, value));
            self.len += 1;
            self.split_if_full();
            return None;
        }
        let before = self.get(handle);
        if before == value {
            return before;
        }
        let entries = self.open_block_of(handle);
        match (position(entries, handle), value) {
            (Ok(at), Some(value)) => entries[at].1 = value,
            (Ok(at), None) => drop(entries.remove(at)),
            (Err(at), Some(value)) => entries.insert(at, (handle, value)),
            (Err(_), None) => {}
        }
        self.len = self.len + usize::from(value.is_some()) - usize::from(before.is_some());
        self.split_if_full();
        before
    }
    pub(crate) fn insert(&mut self, handle: ChunkHandle, value: V) -> Option<V> {
        self.set(handle, Some(value))
    }
    pub(crate) fn remove(&mut self, handle: ChunkHandle) -> Option<V> {
        self.set(handle, None)
    }

    fn open_entries(&self, key: ChunkHandle) -> Option<&Entries<V>> {
        self.open.as_ref().filter(|(open, _)| *open == key).map(|(_, entries)| entries)
    }
    fn key_of_block_for(&self, handle: ChunkHandle) -> ChunkHandle {
        self.blocks.range(..=handle).next_back().map(|(key, _)| *key).unwrap_or_default()
    }

    fn open_block_of(&mut self, handle: ChunkHandle) -> &mut Entries<V> {
        if self.open_entries(self.key_of_block_for(handle)).is_none() {
            self.close_block();
        }
        // Look again, because the closed block may have joined another one.
        let key = self.key_of_block_for(handle);
        let unpack =
            || (key, self.blocks.insert(key, Block::empty()).iter().flat_map(Block::entries).collect());
        &mut self.open.get_or_insert_with(unpack).1
    }

    pub(super) fn close_block(&mut self) {
        let Some((key, entries)) = self.open.take() else { return };
        self.blocks.remove(&key);
        match self.blocks.range_mut(..key).next_back() {
            _ if entries.is_empty() => {}
            Some((_, before)) if entries.len() < BLOCK_MIN && before.len() + entries.len() < BLOCK_MAX => {
                *before = Block::pack(&before.entries().chain(entries).collect::<Entries<V>>());
            }
            Some(_) | None => drop(self.blocks.insert(key, Block::pack(&entries))),
        }
    }

    /// Packs the lower half of a full block. The upper one stays open, because new chunks have the highest handles.
    fn split_if_full(&mut self) {
        let Some((key, entries)) = self.open.as_mut().filter(|(_, entries)| entries.len() >= BLOCK_MAX)
        else {
            return;
        };
        self.blocks.insert(*key, Block::pack(&entries[..BLOCK_MAX / 2]));
        entries.drain(..BLOCK_MAX / 2);
        *key = entries[0].0;
        self.blocks.insert(*key, Block::empty());
    }

    /// About how much memory the packed blocks take. A `BTreeMap` fills half of its nodes.
    #[cfg(test)]
    pub(crate) fn packed_bytes(&self) -> usize {
        let fixed = 2 * size_of::<(ChunkHandle, Block<V::Kind>)>();
        self.blocks
            .values()
            .map(|block| {
                fixed + size_of_val(&*block.words) + size_of_val(&*block.kinds) + size_of_val(&*block.marks)
            })
            .sum()
    }
}

fn position<V>(entries: &[(ChunkHandle, V)], handle: ChunkHandle) -> Result<usize, usize> {
    entries.binary_search_by_key(&handle, |(handle, _)| *handle)
}

#[derive(Debug)]
struct Block<Kind> {
    first: u64,
    /// The smallest number of any value in the block. The column `NUMBERS` stores each number minus this one.
    lowest: u64,
    kinds: Box<[Kind]>,
    /// How far every [`STRIDE`]th entry is from the first one, as long as that fits. Empty if the handles have no gaps.
    marks: Box<[u32]>,
    /// The three columns, one after the other.
    words: Box<[u64]>,
    count: u16,
    /// For each of the three columns, how many bits one of its cells takes.
    widths: [u8; 3],
}

/// The columns of a block: how many handles are left out before each entry, its kind, and its number.
const GAPS: usize = 0;
const KINDS: usize = 1;
const NUMBERS: usize = 2;

impl<Kind: Copy + PartialEq> Block<Kind> {
    fn empty() -> Self {
        Self {
            first: 0,
            lowest: 0,
            kinds: Box::default(),
            marks: Box::default(),
            words: Box::default(),
            count: 0,
            widths: [0; 3],
        }
    }
    fn len(&self) -> usize {
        self.count.into()
    }

    fn pack<V: Packable<Kind = Kind>>(entries: &[(ChunkHandle, V)]) -> Self {
        let first = entries.first().map_or(0, |(handle, _)| handle.raw());
        let lowest = entries.iter().map(|(_, value)| value.split().1).min().unwrap_or_default();
        let mut kinds = Vec::new();
        let mut next = first;
        let to_row = |(handle, value): &(ChunkHandle, V)| {
            let (kind, number) = value.split();
            let known = kinds.iter().position(|known| *known == kind).unwrap_or_else(|| {
                kinds.push(kind);
                kinds.len() - 1
            });
            let gap = handle.raw() - next;
            next = handle.raw().wrapping_add(1);
            [gap, known as u64, number - lowest]
        };
        let rows: Vec<[u64; 3]> = entries.iter().map(to_row).collect();
        let widths = [GAPS, KINDS, NUMBERS].map(|column| {
            let bits = u64::BITS - rows.iter().fold(0, |all, row| all | row[column]).leading_zeros();
            u8::try_from(bits).unwrap_or(u8::MAX)
        });
        let mut words = vec![0; (rows.len() * bits_of(&widths)).div_ceil(64)];
        let mut at = 0;
        for column in [GAPS, KINDS, NUMBERS].into_iter().filter(|column| widths[*column] > 0) {
            let width = usize::from(widths[column]);
            for row in &rows {
                words[at / 64] |= row[column] << (at % 64);
                if at % 64 + width > 64 {
                    words[at / 64 + 1] |= row[column] >> (64 - at % 64);
                }
                at += width;
            }
        }
        assert!(rows.len() < BLOCK_MAX);
        let count = u16::try_from(rows.len()).unwrap_or(u16::MAX);
        let marked = entries.iter().step_by(STRIDE).skip(1).filter(|_| widths[GAPS] > 0);
        let marks = marked.map_while(|(handle, _)| u32::try_from(handle.raw() - first).ok()).collect();
        Self { first, lowest, kinds: kinds.into(), marks, words: words.into(), count, widths }
    }

    /// Callers pass a constant `column`, so inlining lets the compiler simplify the offset.
    #[inline(always)]
    fn cell(&self, column: usize, row: usize) -> u64 {
        let width = usize::from(self.widths[column]);
        if width == 0 {
            return 0;
        }
        let at = self.len() * bits_of(&self.widths[..column]) + row * width;
        let mut bits = self.words[at / 64] >> (at % 64);
        if at % 64 + width > 64 {
            bits |= self.words[at / 64 + 1] << (64 - at % 64);
        }
        bits & (u64::MAX >> (64 - width))
    }

    fn value<V: Packable<Kind = Kind>>(&self, row: usize) -> V {
        let kind = self.kinds[usize::try_from(self.cell(KINDS, row)).unwrap_or_default()];
        V::join(kind, self.lowest + self.cell(NUMBERS, row))
    }

    /// The row and the handle of the first entry at or after `handle`.
    fn seek(&self, handle: u64) -> Option<(usize, u64)> {
        if self.widths[GAPS] == 0 {
            let row =
                usize::try_from(handle.saturating_sub(self.first)).ok().filter(|row| *row < self.len())?;
            return Some((row, handle.max(self.first)));
        }
        let marked = |mark: u32| self.first + u64::from(mark);
        let passed = self.marks.partition_point(|mark| marked(*mark) <= handle);
        let mut at = (passed * STRIDE, passed.checked_sub(1).map_or(self.first, |at| marked(self.marks[at])));
        while at.1 < handle {
            at = self.after(at)?;
        }
        Some(at)
    }

    /// Inlined, so that a search computes the place and the mask of the column only once.
    #[inline(always)]
    fn after(&self, (row, handle): (usize, u64)) -> Option<(usize, u64)> {
        (row + 1 < self.len()).then(|| (row + 1, handle + 1 + self.cell(GAPS, row + 1)))
    }

    fn get<V: Packable<Kind = Kind>>(&self, handle: ChunkHandle) -> Option<V> {
        self.seek(handle.raw()).filter(|(_, found)| *found == handle.raw()).map(|(row, _)| self.value(row))
    }

    fn entries_from<V: Packable<Kind = Kind>>(
        &self,
        from: ChunkHandle,
    ) -> impl Iterator<Item = (ChunkHandle, V)> {
        std::iter::successors(self.seek(from.raw()), |at| self.after(*at))
            .map(|(row, handle)| (ChunkHandle::from_raw(handle), self.value(row)))
    }

    fn entries<V: Packable<Kind = Kind>>(&self) -> impl Iterator<Item = (ChunkHandle, V)> {
        self.entries_from(ChunkHandle::default())
    }
}

fn bits_of(widths: &[u8]) -> usize {
    widths.iter().copied().map(usize::from).sum()
}

#[cfg(test)]
mod tests {
    use gfs_proto::random::{Random, SeededRandom};

    use super::*;

    impl Packable for (u8, u64) {
        type Kind = u8;

        fn split(self) -> (u8, u64) {
            self
        }
        fn join(kind: u8, number: u64) -> Self {
            (kind, number)
        }
    }

    #[test]
    fn packed_map_behaves_like_a_btree_map() {
        for seed in 0..12 {
            let random = SeededRandom::new(seed);
            let below = |limit: u64| random.bits64() % limit;
            // Dense handles, sparse ones, and the whole range of numbers.
            let step = [1, 7, u64::MAX / 1999][usize::try_from(seed % 3).unwrap()];
            let (mut packed, mut plain) = (PackedMap::default(), BTreeMap::new());
            for run in 0..60 {
                let start = below(2000);
                let removes = below(60) < run;
                for at in (start..2000).take(usize::try_from(below(400)).unwrap()) {
                    let handle = ChunkHandle::from_raw(if at == 1999 { u64::MAX } else { at * step });
                    let value = (u8::from(below(9) == 0), random.bits64() >> (seed * 5));
                    let before = if removes { plain.remove(&handle) } else { plain.insert(handle, value) };
                    assert_eq!(packed.set(handle, (!removes).then_some(value)), before);
                }
                let from = ChunkHandle::from_raw(below(2000) * step);
                assert!(
                    packed.iter_from(from).eq(plain.range(from..).map(|(handle, value)| (*handle, *value)))
                );
                assert_eq!((packed.len(), packed.get(from)), (plain.len(), plain.get(&from).copied()));
            }
            assert!(packed.iter().eq(plain.into_iter()));
        }
    }

    #[test]
    fn removals_free_memory() {
        let mut set = PackedSet::default();
        (0..50_000).for_each(|raw| assert_eq!(set.insert(ChunkHandle::from_raw(raw), ()), None));
        let full = set.packed_bytes();
        (0..50_000)
            .filter(|raw| raw % 100 != 0)
            .for_each(|raw| assert!(set.remove(ChunkHandle::from_raw(raw)).is_some()));
        assert!(set.packed_bytes() < full / 10, "{} of {full} bytes", set.packed_bytes());
    }
}
