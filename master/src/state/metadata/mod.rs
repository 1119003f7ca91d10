//! What commands keep up to date beside names and chunks: the totals and quotas of directories, and extended
//! attributes.

pub(crate) mod directory_sums;
pub(crate) mod extended_attributes;
pub(crate) mod quota;
