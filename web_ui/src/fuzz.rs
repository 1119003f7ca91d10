//! The fuzz target of this crate: what browsers send. `fuzz/src/lib.rs` explains how it runs.

use gfs_fuzz::Target;
use hyper::header::{HeaderName, HeaderValue};
use hyper::{Request, Uri};

use crate::address::Fields;
use crate::{actions, server};

const TARGET: Target = Target::new("web_requests", requests);

/// Maximum number of headers, as in hyper.
const HEADERS_MAX: usize = 100;

/// The first line is a URL, and the others are headers. The query also serves as a form.
fn requests(data: &[u8]) {
    let mut lines = data.split(|byte| *byte == b'\n');
    let Some(Ok(uri)) = lines.next().map(Uri::try_from) else { return };
    let header = |line: &[u8]| {
        let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        Some((HeaderName::from_bytes(name).ok()?, HeaderValue::from_bytes(&value[1..]).ok()?))
    };
    let (mut request, ()) = Request::get(uri).body(()).unwrap().into_parts();
    request.headers = lines.take(HEADERS_MAX).filter_map(header).collect();
    let fields = Fields::of_query(&request.uri);
    server::fuzz::check_request(&request, &fields);
    actions::fuzz_permissions(&fields);
}

#[test]
fn fuzz_targets_pass_on_corpus_and_random_input() {
    gfs_fuzz::check(&TARGET);
}

/// Runs without coverage: the targets of this crate exist only in its tests, so they can't be linked to libFuzzer.
#[test]
#[ignore = "runs for a while; make fuzz runs it"]
fn fuzz_targets_pass_a_long_run() {
    gfs_fuzz::drive(&[TARGET]);
}
