//! The lifecycle of a bucket: rules that say when its objects, versions and unfinished uploads expire. Everything here
//! takes values and returns values; `expiry` carries the rules out.
//!
//! May use: `mapping`.

mod rules;
pub(crate) mod s3_form;

pub(crate) use rules::{Calendar, Object};
pub use rules::{Expiry, Filter, FilterForm, Lifecycle, Noncurrent, Rule};
