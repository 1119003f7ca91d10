//! The totals of erasure coding in `gfs df` and `gfs cluster status`.

use gfs_client::fs::CodingOverview;
use gfs_proto::text::escape_controls;
use serde_json::{Value, json};

pub(super) fn as_text(coding: &CodingOverview) -> String {
    let mut lines = vec![format!("erasure coding: {}", coding.describe())];
    lines.extend(coding.waiting.iter().map(|wait| format!("  {}", escape_controls(&wait.describe()))));
    lines.join("\n")
}

pub(super) fn as_json(coding: &CodingOverview) -> Value {
    let waiting = coding.waiting.iter().map(|wait| {
        json!({"reason": wait.reason, "text": wait.text, "chunks": wait.chunks, "blocked": wait.blocked})
    });
    json!({
        "counted": coding.counted,
        "chunks": coding.chunks,
        "bytes": coding.bytes,
        "stored_bytes": coding.stored_bytes,
        "saved_bytes": coding.saved_bytes(),
        "waiting": waiting.collect::<Vec<_>>(),
    })
}
