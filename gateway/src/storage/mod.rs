//! Objects in the cluster: how they are staged, published and listed, with the rights of a user or of the gateway.
//!
//! May use: `access_keys`, `error`, `mapping`, `metrics`, `policy`, `settings`, `transfer`.

mod abandoned_uploads;
pub(crate) mod bucket_walk;
pub(crate) mod confinement;
pub(crate) mod file_permissions;
pub(crate) mod guarded_buckets;
pub(crate) mod new_content;
pub(crate) mod object_store;
pub mod private_buckets;
pub(crate) mod rights;
pub(crate) mod staging;
