//! What operators do with the group of masters: change its members, back it up, and found it anew.
//!
//! May use: `hand_over`, `identity`, `membership`, `new_keys`, `new_volume`, `node`, `reports`, `start`, `storage`, `transport`.

pub(crate) mod backup;
mod examine;
pub(crate) mod generate;
pub(crate) mod group_changes;
pub(crate) mod new_group;
