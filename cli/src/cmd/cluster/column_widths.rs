//! The widths of the first columns in lists of servers.

/// Minimum widths. Most ids and addresses fit, so that the lists of most clusters look the same.
const NAME: usize = 6;
const ADDRESS: usize = 22;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ColumnWidths {
    /// The width of names such as `m1`.
    pub(crate) name: usize,
    pub(crate) address: usize,
}

impl ColumnWidths {
    pub(crate) fn fitting<'a>(servers: impl Iterator<Item = (u64, &'a str)>) -> Self {
        servers.fold(Self { name: NAME, address: ADDRESS }, |widths, (id, address)| Self {
            // The name is a letter and the id.
            name: widths.name.max(1 + id.to_string().len()),
            address: widths.address.max(address.chars().count()),
        })
    }
}
