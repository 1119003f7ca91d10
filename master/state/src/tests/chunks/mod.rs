//! Tests of commands that change chunks.

pub(crate) mod forms;
pub(crate) mod fsck_accept;
pub(crate) mod grants;
pub(crate) mod lengths;
pub(crate) mod older_replicas;
pub(crate) mod replace_lost;
