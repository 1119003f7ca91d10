//! What the driver and the mounter of a node share: their messages, their directories, and the view of the node's mounts.
//!
//! May use: `error`.

pub(crate) mod directories;
pub(crate) mod messages;
pub(crate) mod mount_table;
pub(crate) mod probe;
pub(crate) mod serving;
pub(crate) mod volume_id;
