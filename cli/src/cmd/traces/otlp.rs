//! Encodes spans for OpenTelemetry: OTLP in JSON (decision 0048).
//!
//! OTLP's trace id is the first half of the cluster's id, then our trace id. The client's span is the root, and has the latter as
//! its id. The spans of servers are below it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use gfs_client::fs::TrailNote;
use gfs_proto::id::ClusterId;
use gfs_proto::trace::Traceparent;
use serde_json::{Value, json};

use super::operation::shares_of;
use super::verdict::place_name;

/// Numbers of OTLP's enums.
const KIND_SERVER: u8 = 2;
const KIND_CLIENT: u8 = 3;
const STATUS_ERROR: u8 = 2;

/// The same for a span however often it is fetched. Its beginning is left out, because each answer computes that anew.
pub(super) fn span_id(span: &TrailNote) -> u64 {
    if span.is_operation {
        return span.trail;
    }
    let mut hasher = DefaultHasher::new();
    (span.trail, &span.by, &span.call, span.took_us, span.chunk, span.index).hash(&mut hasher);
    hasher.finish().max(1)
}

fn text(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}

/// OTLP's JSON has signed numbers of 64 bits, as text.
fn number(key: &str, value: u64) -> Value {
    json!({ "key": key, "value": { "intValue": i64::try_from(value).unwrap_or(i64::MAX).to_string() } })
}

pub(super) fn request_of(cluster: ClusterId, spans: &[TrailNote]) -> Value {
    let cluster = cluster.to_string();
    let mut processes: BTreeMap<(&str, bool), Vec<Value>> = BTreeMap::new();
    for span in spans {
        processes.entry((&span.by, span.is_operation)).or_default().push(encode_span(&cluster, span));
    }
    let resource = |((by, is_client), spans): ((&str, bool), Vec<Value>)| {
        let kind = match by.split_once(' ') {
            Some((kind @ ("gateway" | "mount"), _)) => kind,
            _ if is_client => "client",
            _ if by.starts_with('s') => "chunkserver",
            _ => "master",
        };
        let service = text("service.name", &format!("gfs-{kind}"));
        json!({
            "resource": { "attributes": [service, text("service.instance.id", by), text("gfs.cluster", &cluster)] },
            "scopeSpans": [{ "scope": { "name": "gfs", "version": env!("CARGO_PKG_VERSION") }, "spans": spans }],
        })
    };
    json!({ "resourceSpans": processes.into_iter().map(resource).collect::<Vec<_>>() })
}

fn encode_span(cluster: &str, span: &TrailNote) -> Value {
    let trace_id = format!("{:016x}", span.trail);
    let shares = shares_of(span);
    let mut times: BTreeMap<&str, u64> = BTreeMap::new();
    for share in &shares {
        let sum = times.entry(place_name(share.place)).or_default();
        *sum = sum.saturating_add(share.time_us);
    }
    let facts = [("gfs.chunk", span.chunk), ("gfs.bytes", span.bytes), ("gfs.log_index", span.index)];
    let mut attributes = vec![text("gfs.trail", &trace_id)];
    attributes.extend(facts.iter().filter(|(_, value)| *value > 0).map(|(key, value)| number(key, *value)));
    attributes.extend(times.iter().map(|(place, time_us)| number(&format!("gfs.{place}_us"), *time_us)));
    attributes.extend(shares.first().map(|share| text("gfs.most_time", &share.describe())));
    attributes.extend((!span.error.is_empty()).then(|| text("error.type", &span.error)));
    let nanos = |us: u64| us.saturating_mul(1000).to_string();
    let mut encoded = json!({
        "traceId": format!("{}{trace_id}", &cluster[..16]),
        "spanId": format!("{:016x}", span_id(span)),
        "name": span.call,
        "kind": if span.is_operation { KIND_CLIENT } else { KIND_SERVER },
        "startTimeUnixNano": nanos(span.began_us),
        "endTimeUnixNano": nanos(span.began_us.saturating_add(span.took_us)),
        "attributes": attributes,
    });
    if !span.is_operation {
        encoded["parentSpanId"] = json!(trace_id);
    }
    if span.is_fault {
        encoded["status"] = json!({ "code": STATUS_ERROR, "message": span.error });
    }
    if let Some(parent) = Traceparent::parse(&span.traceparent) {
        encoded["links"] = json!([{ "traceId": parent.trace, "spanId": parent.span }]);
    }
    encoded
}

#[cfg(test)]
mod tests {
    use gfs_client::fs::Place;

    use super::*;
    use crate::cmd::traces::operation::tests::span;

    #[test]
    fn spans_of_servers_are_below_the_clients() {
        let mut put = span("gateway a:9000", "PutObject", &[(Place::Disk, "s2", "", 300)]);
        (put.traceparent, put.is_fault) = (format!("00-{}-{}-01", "a".repeat(32), "b".repeat(16)), true);
        let draft = span("s2", "Draft", &[(Place::Disk, "", "", 299)]);
        let request = request_of(ClusterId::from_bytes([0xcd; 16]), &[put, draft]);
        let [root, child] = [0, 1].map(|at| &request["resourceSpans"][at]["scopeSpans"][0]["spans"][0]);
        assert_eq!([&root["traceId"], &child["traceId"]], ["cdcdcdcdcdcdcdcd0000000000000007"; 2]);
        assert_eq!((&child["parentSpanId"], &root["parentSpanId"]), (&root["spanId"], &Value::Null));
        assert_ne!(child["spanId"], root["spanId"]);
        assert_eq!(
            (&root["links"][0]["spanId"], &root["status"]["code"]),
            (&json!("b".repeat(16)), &json!(2))
        );
        assert_eq!(child["endTimeUnixNano"], "299000000");
    }
}
