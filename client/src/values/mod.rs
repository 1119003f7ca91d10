//! Plain values without I/O: the arguments and results of calls, and the options of a client.
//!
//! May use: nothing beside it.

#[macro_use]
mod conversions;
#[macro_use]
mod setters;

pub(crate) mod address;
pub(crate) mod attributes;
pub(crate) mod changes;
pub(crate) mod client_options;
pub(crate) mod coding;
pub(crate) mod data_shards;
pub(crate) mod durations;
pub(crate) mod entry;
pub(crate) mod read_counts;
pub(crate) mod unfinished_names;
pub(crate) mod versions;
