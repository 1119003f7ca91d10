//! The store for `object_store` 0.14, and what differs from the other release.

#[path = "across_volumes.rs"]
mod across_volumes;
#[path = "attributes.rs"]
mod attributes;
#[path = "error.rs"]
mod error;
#[path = "store.rs"]
mod store;
#[path = "upload.rs"]
mod upload;

#[cfg(test)]
#[path = "tests.rs"]
mod tests;

use std::ops::Range;

use object_store as api;

use api::path::Path;
use api::{Attributes, GetResult, GetResultPayload, ListResult, ObjectMeta, PutResult};

fn put_result(e_tag: String) -> PutResult {
    PutResult { e_tag: Some(e_tag), version: None, extensions: api::Extensions::new() }
}

fn get_result(
    payload: GetResultPayload,
    meta: ObjectMeta,
    range: Range<u64>,
    attributes: Attributes,
) -> GetResult {
    GetResult { payload, meta, range, attributes, extensions: api::Extensions::new() }
}

fn list_result(common_prefixes: Vec<Path>, objects: Vec<ObjectMeta>) -> ListResult {
    ListResult { common_prefixes, objects, extensions: api::Extensions::new() }
}
