//! The totals of erasure coding in `gfs df` and `gfs cluster status`.

use gfs_client::fs::{CodingOverview, CodingWait};
use gfs_proto::text::escape_controls;

use crate::output::json::json_structs;

pub(super) fn as_text(coding: &CodingOverview) -> String {
    let mut lines = vec![format!("erasure coding: {}", coding.describe())];
    lines.extend(coding.waiting.iter().map(|wait| format!("  {}", escape_controls(&wait.describe()))));
    lines.join("\n")
}

json_structs! {
    struct WaitJson<'a> from (wait: &'a CodingWait) {
        reason: &'a str = &wait.reason,
        text: &'a str = &wait.text,
        chunks: u64 = wait.chunks,
        blocked: bool = wait.blocked,
    }

    pub(super) struct CodingJson<'a> from (coding: &'a CodingOverview) {
        counted: bool = coding.counted,
        chunks: u64 = coding.chunks,
        bytes: u64 = coding.bytes,
        stored_bytes: u64 = coding.stored_bytes,
        saved_bytes: u64 = coding.saved_bytes(),
        waiting: Vec<WaitJson<'a>> = coding.waiting.iter().map(WaitJson::new).collect(),
    }
}
