//! Multipart uploads: their calls, the files that hold their parts, and how the parts become an object.
//!
//! May use: `get_object`, `list_objects`, `object_attributes`, `put_object`, `tagging`.

mod complete;
pub(crate) mod part_files;
pub(crate) mod uploads;
