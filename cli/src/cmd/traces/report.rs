//! Prints operations for `gfs slow`: as rows of a list, in full, or as JSON.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_client::fs::{TraceId, TrailNote, TrailNotes};
use gfs_proto::id::ChunkHandle;
use gfs_proto::text::{escape_controls, show_bytes, show_precise_duration, show_rough_duration};

use super::operation::{CALLER_LEFT, Cause, Operation, SLOW_US, Share, shares_of};
use super::verdict::place_name;
use crate::output::json::{json_structs, unless_empty};
use crate::output::table;

/// The text about one operation lists at most this many calls: the failed and the slowest ones.
const CALLS_MAX: usize = 20;

pub(super) fn show_us(us: u64) -> String {
    show_precise_duration(Duration::from_micros(us))
}

pub(super) fn show_age(began_us: u64) -> String {
    let age = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("{} ago", show_rough_duration(age.saturating_sub(Duration::from_micros(began_us))))
}

pub(super) const LIST_HEADING: [&str; 6] = ["TRACE", "BEGAN", "TOOK", "OPERATION", "BY", "MOST TIME WENT TO"];

pub(super) fn list_row(operation: &Operation) -> [String; 6] {
    let main = &operation.main;
    let cause = operation.cause().map(|cause| cause.describe());
    let cause = match (cause, main.is_fault) {
        (Some(cause), true) => format!("{cause}; failed: {}", main.error),
        (None, true) => format!("failed: {}", main.error),
        (cause, false) => cause.unwrap_or_default(),
    };
    let (trace_id, began, took) =
        (operation.trace_id.to_string(), show_age(main.began_us), show_us(main.took_us));
    [trace_id, began, took, main.call.clone(), main.by.clone(), cause]
}

/// `None` after a success. Many refusals are expected: `gfs put` learns from one that a directory is missing.
fn describe_error(span: &TrailNote) -> Option<String> {
    match span.error.as_str() {
        "" => None,
        error if span.is_fault => Some(format!("failed: {error}")),
        CALLER_LEFT => Some(CALLER_LEFT.to_owned()),
        answer => Some(format!("answered \"{answer}\" (no fault)")),
    }
}

fn call_row(span: &TrailNote, began_us: u64) -> [String; 5] {
    let mut facts = Vec::new();
    facts.extend(describe_error(span));
    facts.extend((span.chunk > 0).then(|| ChunkHandle::from_raw(span.chunk).to_string()));
    facts.extend((span.bytes > 0).then(|| show_bytes(span.bytes)));
    facts.extend((span.index > 0).then(|| format!("log index {}", span.index)));
    facts.extend(
        shares_of(span).first().map(|share| format!("{} in {}", show_us(share.time_us), share.describe())),
    );
    let at = format!("+{}", show_us(span.began_us.saturating_sub(began_us)));
    [at, show_us(span.took_us), span.by.clone(), span.call.clone(), facts.join(", ")]
}

/// One operation in full. It ends with the verdict.
pub(super) fn explain(operation: &Operation, found: &TrailNotes) -> String {
    let main = &operation.main;
    let outcome = describe_error(main).map(|error| format!(", and {error}")).unwrap_or_default();
    let (age, took) = (show_age(main.began_us), show_us(main.took_us));
    let mut lines =
        vec![format!("{}: {} by {}, {age}, took {took}{outcome}", operation.trace_id, main.call, main.by)];
    if !main.is_operation {
        lines.push(
            "That is its worst call. The client has sent no trace: it was quick, still runs, or was cut off."
                .to_owned(),
        );
    }
    let indented = |lines: Vec<String>| lines.into_iter().map(|line| format!("  {line}"));
    let mut calls: Vec<_> = operation.spans.iter().filter(|span| !span.is_operation).collect();
    let count = calls.len();
    calls.sort_by_key(|span| Reverse((span.is_fault, span.took_us)));
    calls.truncate(CALLS_MAX);
    calls.sort_by_key(|span| span.began_us);
    if count > 0 {
        let which =
            if count > CALLS_MAX { format!(", the worst {CALLS_MAX} of {count}") } else { String::new() };
        lines.extend([String::new(), format!("Calls that servers have recorded{which}:")]);
        let began_us = operation.spans.iter().map(|span| span.began_us).min().unwrap_or(0);
        let heading = ["AT", "TOOK", "SERVER", "CALL", ""].map(str::to_owned);
        let rows: Vec<_> =
            [heading].into_iter().chain(calls.iter().map(|span| call_row(span, began_us))).collect();
        lines.extend(indented(table(&rows, 0..2)));
    }
    let is_notable = |share: &&Share| share.time_us >= main.took_us / 50;
    let shares: Vec<_> = operation
        .shares()
        .iter()
        .filter(is_notable)
        .map(|share| [show_us(share.time_us), share.describe()])
        .collect();
    if !shares.is_empty() {
        lines.extend([
            String::new(),
            "Where the time went (waits at different places may overlap):".to_owned(),
        ]);
        lines.extend(indented(table(&shares, 0..1)));
    }
    lines.push(String::new());
    match operation.cause().filter(|_| main.is_operation || main.took_us >= SLOW_US) {
        Some(cause) => {
            let (verdict, time) = (cause.verdict(&found.older), show_us(cause.share.time_us));
            lines.push(format!("Verdict: {verdict}. {time} of {took} went to {}.", cause.share.describe()));
            lines.push(format!("Next: {}.", cause.next_step()));
        }
        None if main.is_fault => {
            lines.push("Verdict: it failed at once. `gfs cluster status` shows what is wrong.".to_owned())
        }
        None => lines.push("Verdict: no server was slow.".to_owned()),
    }
    lines.iter().map(|line| escape_controls(line)).collect::<Vec<_>>().join("\n")
}

json_structs! {
    struct ShareJson from (share: &Share) {
        place: &'static str = place_name(share.place),
        at: String = share.at.clone(),
        peer: Option<String> = unless_empty(&share.peer).map(str::to_owned),
        time_us: u64 = share.time_us,
    }

    struct SpanJson<'a> from (span: &'a TrailNote) {
        by: &'a str = &span.by,
        call: &'a str = &span.call,
        began_us: u64 = span.began_us,
        took_us: u64 = span.took_us,
        error: Option<&'a str> = unless_empty(&span.error),
        chunk: Option<u64> = (span.chunk > 0).then_some(span.chunk),
        bytes: u64 = span.bytes,
        index: Option<u64> = (span.index > 0).then_some(span.index),
        spent: Vec<ShareJson> = shares_of(span).iter().map(ShareJson::new).collect(),
    }

    pub(super) struct OperationJson<'a> from (
        operation: &'a Operation,
        cause: Option<Cause>,
        found: &TrailNotes,
    ) {
        #[serde(flatten)]
        main: SpanJson<'a> = SpanJson {
            spent: operation.shares().iter().map(ShareJson::new).collect(),
            ..SpanJson::new(&operation.main)
        },
        trail: TraceId = operation.trace_id,
        told_by_client: bool = operation.main.is_operation,
        failed: bool = operation.main.is_fault,
        cause: Option<ShareJson> = cause.as_ref().map(|cause| ShareJson::new(&cause.share)),
        common_end: Option<String> = cause.as_ref().and_then(|cause| cause.common_end.clone()),
        verdict: Option<String> = cause.as_ref().map(|cause| cause.verdict(&found.older)),
        next_step: Option<String> = cause.as_ref().map(Cause::next_step),
        calls: Vec<SpanJson<'a>> =
            operation.spans.iter().filter(|span| !span.is_operation).map(SpanJson::new).collect(),
    }
}

pub(super) fn to_json<'a>(operation: &'a Operation, found: &TrailNotes) -> OperationJson<'a> {
    OperationJson::new(operation, operation.cause(), found)
}

/// What is missing from the spans.
pub(super) fn gaps(found: &TrailNotes) -> Vec<String> {
    let list =
        |names: &[String], what| (!names.is_empty()).then(|| format!("gfs: {what}: {}", names.join(", ")));
    let silent = list(&found.silent, "no spans from servers that do not answer");
    silent.into_iter().chain(list(&found.older, "no spans from servers of an older release")).collect()
}
