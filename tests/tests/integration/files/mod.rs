//! Files, records, snapshots, versions, locks and events, mostly through the Rust SDK.

pub(crate) mod batches;
pub(crate) mod conditions;
pub(crate) mod events;
pub(crate) mod locks;
pub(crate) mod object_locks;
pub(crate) mod records;
pub(crate) mod sdk;
pub(crate) mod shared_ends;
pub(crate) mod snapshots;
pub(crate) mod transfers;
pub(crate) mod trash;
pub(crate) mod undelete;
pub(crate) mod versions;
