//! `gfs calls`

use std::time::{Duration, UNIX_EPOCH};

use anyhow::Result;
use gfs_proto::call_log::{CallRecord, MergedRecords, messages_as_json};
use gfs_proto::id::ChunkHandle;
use gfs_proto::text::escape_controls;
use gfs_proto::trace::TraceId;
use serde_json::Value;

use crate::args::{Calls, TopSettings};
use crate::exit::{print_to_stderr, usage_error};
use crate::output::json::{json_structs, unless_empty};
use crate::output::print_value;
use crate::values::date::show_date_from_ms;

pub(crate) fn run(top: &TopSettings, args: &Calls) -> Result<()> {
    let mut records = MergedRecords::open(&args.paths)?;
    let mut has_records = false;
    while let Some(record) = records.next_record()? {
        has_records = true;
        let began = UNIX_EPOCH + Duration::from_micros(record.began_us);
        if args.since.is_some_and(|since| began < since) || args.until.is_some_and(|until| began >= until) {
            continue;
        }
        let messages = messages_as_json(&record);
        if is_wanted(args, &record, &messages) {
            let [request, reply] = &messages;
            let json = CallJson::new(&record, request, reply);
            print_value(args.json || top.json, &json, || to_text(&record, &messages))?;
        }
    }
    if !has_records && records.gaps().damaged_bytes > 0 {
        return Err(usage_error(
            "this release can't read the path as a call log (a server's record of requests): name the data directory of a server that runs with --call-log",
        ));
    }
    if let Some(gaps) = records.gaps().describe() {
        print_to_stderr(&format!("gfs: {gaps}"));
    }
    Ok(())
}

fn is_wanted(args: &Calls, record: &CallRecord, messages: &[Value; 2]) -> bool {
    let names = |name, value: Value| messages.iter().any(|message| has_field(message, name, &value));
    // The parts of a group have traces of their own.
    let has_trace = |trail: TraceId| record.trail == trail.raw() || names("trails", trail.to_string().into());
    let chunk = ChunkHandle::from_raw(record.handle).chunk();
    let has_chunk = |handle: u64| {
        ([record.handle, chunk.raw()].contains(&handle) && handle > 0)
            || names("handle", handle.into())
            || names("copy", handle.into())
    };
    let is_outline = record.request.is_none() && record.reply.is_none() && record.error_text.is_empty();
    (args.all || !is_outline || args.trail.is_some())
        && args.trail.is_none_or(has_trace)
        && args.chunk.is_none_or(has_chunk)
}

/// Whether a message, or one in it, has a field with this name and value.
fn has_field(message: &Value, name: &str, value: &Value) -> bool {
    let is_or_has =
        |field: &Value| field == value || field.as_array().is_some_and(|items| items.contains(value));
    match message {
        Value::Object(fields) => {
            fields.get(name).is_some_and(is_or_has)
                || fields.values().any(|inner| has_field(inner, name, value))
        }
        Value::Array(items) => items.iter().any(|inner| has_field(inner, name, value)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

json_structs! {
    struct HeadJson from (record: &CallRecord) {
        handle: u64 = record.handle,
        version: u64 = record.version,
        offset: u32 = record.offset,
    }

    struct CallJson<'a> from (record: &'a CallRecord, request: &'a Value, reply: &'a Value) {
        began_us: u64 = record.began_us,
        took_us: u64 = record.took_us,
        server: &'a str = &record.server,
        peer: &'a str = &record.peer,
        user: Option<&'a str> = unless_empty(&record.user),
        trail: Option<TraceId> = TraceId::from_raw(record.trail),
        call: &'a str = &record.call,
        head: Option<HeadJson> = (record.handle > 0).then(|| HeadJson::new(record)),
        request: &'a Value = request,
        reply: &'a Value = reply,
        request_bytes: u64 = record.request_bytes,
        reply_bytes: u64 = record.reply_bytes,
        error: Option<&'a str> = unless_empty(&record.error),
        error_text: Option<&'a str> = unless_empty(&record.error_text),
    }
}

fn to_text(record: &CallRecord, [request, reply]: &[Value; 2]) -> String {
    let CallRecord { server, call, handle, version, offset, request_bytes, .. } = record;
    let time = format!("{}.{:06}", show_date_from_ms(record.began_us / 1000), record.began_us % 1_000_000);
    let trail = TraceId::from_raw(record.trail).map_or_else(|| "-".to_owned(), |trail| trail.to_string());
    let caller = if record.user.is_empty() { &record.peer } else { &record.user };
    let head = if *handle > 0 {
        format!(" {} v{version} {offset}+{request_bytes}", ChunkHandle::from_raw(*handle))
    } else {
        String::new()
    };
    let show = |message: &Value, bytes: u64| {
        if message.is_null() { format!("({bytes} bytes)") } else { message.to_string() }
    };
    let result = match (record.error.as_str(), record.error_text.as_str()) {
        ("", _) => show(reply, record.reply_bytes),
        (error, "") => error.to_owned(),
        (error, text) => format!("{error}: {text}"),
    };
    let took_ms = Duration::from_micros(record.took_us).as_secs_f64() * 1000.0;
    escape_controls(&format!(
        "{time} {server} {trail} {caller} {took_ms:.3}ms {call}{head} {} -> {result}",
        show(request, *request_bytes)
    ))
}
