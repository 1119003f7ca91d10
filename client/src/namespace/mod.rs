//! Requests to the masters about names and attributes. Nothing here talks to a chunkserver.
//!
//! May use: `values`, `state`.

pub(crate) mod extended_attributes;
pub(crate) mod files_service;
pub(crate) mod locks;
pub(crate) mod master_service;
pub(crate) mod old_master_fallbacks;
pub(crate) mod search;
pub(crate) mod trash;
pub(crate) mod versions;
