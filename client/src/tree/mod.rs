//! One tree over several groups of masters: sends each call to the group that has its address, and combines the answers of
//! calls that concern several groups. These are calls of the root group's `Core`.
//!
//! May use: `values`, `state`, `namespace`, `file`, `connect`, `transfer`.

mod listings;
pub(crate) mod route;
mod search;
pub(crate) mod store;
mod sums;
pub(crate) mod trash;
pub(crate) mod two_addresses;
