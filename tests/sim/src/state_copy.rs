//! A master's state, copied into memory. The invariants read each row many times, which is slow in RocksDB.

use gfs_master::state::schema::format::END;
use gfs_master::state::{Row, Table, View};

/// The rows of each table, in order of their keys.
#[derive(Hash)]
pub(crate) struct StateCopy([Vec<Row>; Table::ALL.len()]);

impl StateCopy {
    pub(crate) fn of(view: &dyn View) -> Self {
        Self(Table::ALL.map(|table| view.scan(table, &[], &END, usize::MAX)))
    }

    pub(crate) fn rows(&self) -> u64 {
        self.0.iter().map(|rows| rows.len() as u64).sum()
    }

    fn rows_from(&self, table: Table, from: &[u8]) -> &[Row] {
        let rows = &self.0[table as usize];
        &rows[rows.partition_point(|(key, _)| key.as_slice().cmp(from).is_lt())..]
    }
}

impl View for StateCopy {
    fn get(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        let (found, value) = self.rows_from(table, key).first()?;
        (found.as_slice() == key).then(|| value.clone())
    }

    fn scan(&self, table: Table, from: &[u8], until: &[u8], limit: usize) -> Vec<Row> {
        let rows = self.rows_from(table, from);
        let count = rows.partition_point(|(key, _)| key.as_slice().cmp(until).is_lt());
        rows[..count.min(limit)].to_vec()
    }
}

#[cfg(test)]
mod tests {
    use gfs_master::state::Overlay;

    use super::*;

    #[test]
    fn a_copy_answers_like_its_original() {
        let empty = StateCopy(Default::default());
        let mut original = Overlay::new(&empty);
        for (number, table) in (0_u8..).zip(Table::ALL) {
            for key in [vec![1], vec![1, 0], vec![3]] {
                original.put(table, key, vec![number]);
            }
        }
        let copy = StateCopy::of(&original);
        for table in Table::ALL {
            for from in 0..5 {
                assert_eq!(copy.get(table, &[from]), original.get(table, &[from]));
                for (until, limit) in [(0, 9), (3, 9), (4, 9), (4, 1), (4, 0)] {
                    let scan = |view: &dyn View| view.scan(table, &[from], &[until], limit);
                    assert_eq!(scan(&copy), scan(&original));
                }
            }
        }
    }
}
