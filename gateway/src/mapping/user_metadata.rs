//! The stored headers of an object as MinIO shows them in events and lists.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use crate::mapping::stored_metadata::StoredHeaders;

/// The Unix time at which the year 10000 begins. HTTP dates have only four digits for the year.
const DATE_SECONDS_END: u64 = 253_402_300_800;

pub(crate) fn user_metadata(headers: StoredHeaders, default_type: &str) -> BTreeMap<String, String> {
    let seconds = headers.expires.and_then(|seconds| u64::try_from(seconds).ok());
    let date = seconds
        .filter(|seconds| *seconds < DATE_SECONDS_END)
        .map(|seconds| httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds)));
    let standard = [
        ("cache-control", headers.cache_control),
        ("content-disposition", headers.content_disposition),
        ("content-encoding", headers.content_encoding),
        ("content-language", headers.content_language),
        ("content-type", headers.content_type.or_else(|| Some(default_type.to_owned()))),
        ("expires", headers.expires_text.or(date)),
    ];
    let standard = standard.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    standard.chain(headers.metadata.into_iter().map(|(name, value)| (metadata_name(&name), value))).collect()
}

/// The name of a header as Go writes it, such as `X-Amz-Meta-Order-Id`.
fn metadata_name(name: &str) -> String {
    let capitalize = |word: &str| {
        let mut letters = word.chars();
        letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect::<String>()
    };
    format!("X-Amz-Meta-{}", name.split('-').map(capitalize).collect::<Vec<_>>().join("-"))
}
