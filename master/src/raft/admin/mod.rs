//! What operators do with the group of masters: change its members, back it up, and found it anew.

pub(crate) mod backup;
pub(crate) mod group_changes;
pub(crate) mod new_group;
