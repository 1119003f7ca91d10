//! The totals of erasure coding in `gfs df` and `gfs cluster status`.

use gfs_client::fs::CodingOverview;
use gfs_proto::text::escape_controls;
use serde::Serialize;

pub(super) fn as_text(coding: &CodingOverview) -> String {
    let mut lines = vec![format!("erasure coding: {}", coding.describe())];
    lines.extend(coding.waiting.iter().map(|wait| format!("  {}", escape_controls(&wait.describe()))));
    lines.join("\n")
}

#[derive(Serialize)]
struct WaitJson<'a> {
    reason: &'a str,
    text: &'a str,
    chunks: u64,
    blocked: bool,
}

#[derive(Serialize)]
pub(super) struct CodingJson<'a> {
    counted: bool,
    chunks: u64,
    bytes: u64,
    stored_bytes: u64,
    saved_bytes: u64,
    waiting: Vec<WaitJson<'a>>,
}

pub(super) fn as_json(coding: &CodingOverview) -> CodingJson<'_> {
    let waiting = coding.waiting.iter().map(|wait| WaitJson {
        reason: &wait.reason,
        text: &wait.text,
        chunks: wait.chunks,
        blocked: wait.blocked,
    });
    CodingJson {
        counted: coding.counted,
        chunks: coding.chunks,
        bytes: coding.bytes,
        stored_bytes: coding.stored_bytes,
        saved_bytes: coding.saved_bytes(),
        waiting: waiting.collect(),
    }
}
