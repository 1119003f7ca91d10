//! The operations of the S3 API. Each checks its parameters, uses the storage, and builds the answer. `dispatch`
//! lists them all.
//!
//! May use: `access_keys`, `auth`, `config`, `error`, `lifecycle`, `mapping`, `notification_rules`, `policy`,
//! `public_access`, `s3s_fixes`, `settings`, `storage`, `transfer`, `webhooks`.

mod bucket_settings;
mod buckets;
mod copy_object;
mod delete_objects;
pub(crate) mod dispatch;
pub(crate) mod get_object;
mod lifecycle;
mod list_metadata;
pub(crate) mod list_objects;
pub(crate) mod multipart;
mod notifications;
pub(crate) mod object_attributes;
mod policies;
pub(crate) mod put_object;
pub(crate) mod tagging;
pub(crate) mod versions;
