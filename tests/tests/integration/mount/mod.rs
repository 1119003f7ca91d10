//! The FUSE mount.

pub(crate) mod acknowledgements;
pub(crate) mod kept_appends;
pub(crate) mod kills;
pub(crate) mod lifecycle;
pub(crate) mod locks;
pub(crate) mod names;
pub(crate) mod programs;
pub(crate) mod round_trips;
pub(crate) mod two_mounts;
