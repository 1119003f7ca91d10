//! The lifecycle of a bucket: rules that say when its objects, versions and unfinished uploads expire. Everything here
//! takes values and returns values; `expiry` carries the rules out.
//!
//! May use: `access_keys`, `mapping`.

mod rules;
pub(crate) mod s3_form;
mod summary;
#[cfg(test)]
mod tests;

pub(crate) use rules::{Calendar, Object, start_of_age};
pub use rules::{Expiry, Filter, FilterForm, Lifecycle, Noncurrent, Rule};
