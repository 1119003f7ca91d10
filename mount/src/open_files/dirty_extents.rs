//! Written bytes that the cluster does not have yet.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

/// Ranges of a file's bytes that neither overlap nor touch each other.
#[derive(Debug, Default)]
pub(crate) struct Extents {
    /// The ranges, by the file offset of their first byte.
    ranges: BTreeMap<u64, BytesMut>,
    bytes: usize,
}

impl Extents {
    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
    pub(crate) fn range_count(&self) -> usize {
        self.ranges.len()
    }
    /// Whether any stored bytes lie in this range.
    pub(crate) fn overlaps(&self, range: &Range<u64>) -> bool {
        let before = self.ranges.range(..range.end).next_back();
        before.is_some_and(|(start, data)| start + data.len() as u64 > range.start)
    }

    /// Stores data at an offset, and overwrites stored bytes there.
    pub(crate) fn write(&mut self, offset: u64, data: &[u8]) {
        let touching = self.ranges.range(..=offset).next_back();
        let touching = touching.filter(|(start, data)| *start + data.len() as u64 >= offset);
        let start = touching.map_or(offset, |(start, _)| *start);
        let mut all = self.ranges.remove(&start).unwrap_or_default();
        self.bytes -= all.len();
        let at = usize::try_from(offset - start).unwrap_or(usize::MAX).min(all.len());
        let (over, behind) = data.split_at(data.len().min(all.len() - at));
        all[at..at + over.len()].copy_from_slice(over);
        all.extend_from_slice(behind);
        // Merge the later ranges that the new data overlaps or touches.
        while let Some((next, _)) = self.ranges.range(start..=start + all.len() as u64).next() {
            let next = *next;
            let later = self.ranges.remove(&next).unwrap_or_default();
            self.bytes -= later.len();
            let covered = usize::try_from(start + all.len() as u64 - next).unwrap_or(usize::MAX);
            all.extend_from_slice(later.get(covered..).unwrap_or_default());
        }
        self.bytes += all.len();
        self.ranges.insert(start, all);
    }

    /// Removes and returns the range that begins at this offset.
    pub(crate) fn take_at(&mut self, offset: u64) -> Option<BytesMut> {
        let data = self.ranges.remove(&offset)?;
        self.bytes -= data.len();
        Some(data)
    }
    pub(crate) fn take_all(&mut self) -> Vec<(u64, Bytes)> {
        self.bytes = 0;
        std::mem::take(&mut self.ranges).into_iter().map(|(offset, data)| (offset, data.freeze())).collect()
    }
    /// The bytes of a range, if all of them are stored.
    pub(crate) fn read(&self, range: &Range<u64>) -> Option<Bytes> {
        let (start, data) = self.ranges.range(..=range.start).next_back()?;
        let within = |at: u64| usize::try_from(at - start).ok();
        data.get(within(range.start)?..within(range.end)?).map(Bytes::copy_from_slice)
    }
    pub(crate) fn copy_all(&self) -> Vec<(u64, Bytes)> {
        self.ranges.iter().map(|(offset, data)| (*offset, Bytes::copy_from_slice(data))).collect()
    }
    pub(crate) fn first_offset(&self) -> Option<u64> {
        self.ranges.first_key_value().map(|(start, _)| *start)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn later_writes_replace_earlier_ones(writes in prop::collection::vec((0..60_u64, 1..20_usize), 1..30)) {
            let mut extents = Extents::default();
            let mut file: Vec<Option<u8>> = vec![None; 100];
            for (number, (offset, length)) in writes.into_iter().enumerate() {
                let data = vec![u8::try_from(number).unwrap(); length];
                extents.write(offset, &data);
                let at = usize::try_from(offset).unwrap();
                file[at..at + length].fill(data.first().copied());
                let count = file.iter().flatten().count();
                prop_assert_eq!(extents.bytes(), count);
                for byte in 0..99_u64 {
                    let is_written = file[usize::try_from(byte).unwrap()].is_some();
                    prop_assert_eq!(extents.overlaps(&(byte..byte + 1)), is_written);
                    let read = extents.read(&(byte..byte + 1)).map(|read| read[0]);
                    prop_assert_eq!(read, file[usize::try_from(byte).unwrap()]);
                }
            }
            let mut found = vec![None; 100];
            let mut end = None;
            for (offset, data) in extents.take_all() {
                prop_assert!(end.is_none_or(|end| offset > end), "ranges touch each other");
                end = Some(offset + data.len() as u64);
                for (at, byte) in data.iter().enumerate() {
                    found[usize::try_from(offset).unwrap() + at] = Some(*byte);
                }
            }
            prop_assert_eq!(found, file);
            prop_assert!(extents.is_empty() && extents.bytes() == 0);
        }
    }
}
