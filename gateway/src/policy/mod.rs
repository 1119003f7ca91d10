//! Policies of buckets and of access keys: how they are read, and what they say about a request. All of it is pure.
//!
//! May use: nothing.

pub(crate) mod actions;
pub(crate) mod condition;
pub(crate) mod document;
mod json;
pub(crate) mod network;
mod pattern;
pub(crate) mod statement;
pub(crate) mod stored;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod written;
