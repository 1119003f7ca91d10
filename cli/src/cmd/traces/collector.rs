//! Posts spans to a collector of OpenTelemetry, and reads its answers by the rules of OTLP over HTTP.

use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::TrailNote;
use gfs_gateway::http_post::{Answer, HttpTarget, PostError};
use gfs_proto::id::ClusterId;
use gfs_proto::text::escape_controls;
use serde_json::Value;

use super::otlp::request_of;
use crate::exit::{self, print_to_stderr, usage_error};

const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of spans in one request: about half a megabyte.
pub(super) const SPANS_MAX: usize = 500;
/// The path of traces, for an address that has none.
const TRACES_PATH: &str = "/v1/traces";
/// Only the first one that is set counts.
const HEADER_VARIABLES: [&str; 2] = ["OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS"];

#[derive(Debug)]
pub(super) enum Outcome {
    /// The collector may have rejected some of the spans. They must not be sent again.
    Accepted {
        warning: Option<String>,
    },
    /// The request must not be repeated.
    Refused(PostError),
    Retryable {
        error: PostError,
        retry_after: Option<Duration>,
    },
}

pub(super) struct Collector(HttpTarget);

impl Collector {
    pub(super) fn parse(url: &str) -> Result<Self> {
        let base = url.trim().trim_end_matches('/');
        let lacks_path = base.split_once("://").is_some_and(|(_, rest)| !rest.contains(['/', '?']));
        let url = if lacks_path { format!("{base}{TRACES_PATH}") } else { url.to_owned() };
        let target = HttpTarget::parse(&url).map_err(exit::bad_address)?;
        let headers = HEADER_VARIABLES
            .into_iter()
            .find_map(|name| Some((name, std::env::var_os(name).filter(|list| !list.is_empty())?)));
        let Some((name, list)) = headers else { return Ok(Self(target)) };
        let target = target.with_headers(&list.to_string_lossy());
        target.map(Self).map_err(|error| usage_error(format!("{name}: {error}: {}", error.step)))
    }

    /// Posts any number of spans, without retries.
    pub(super) async fn post(&self, cluster: ClusterId, spans: &[TrailNote]) -> Result<()> {
        for batch in spans.chunks(SPANS_MAX) {
            match self.post_batch(cluster, batch).await {
                Outcome::Accepted { warning: None } => {}
                Outcome::Accepted { warning: Some(warning) } => print_to_stderr(&format!("gfs: {warning}")),
                Outcome::Refused(error) | Outcome::Retryable { error, .. } => {
                    return Err(exit::failed_post(error));
                }
            }
        }
        Ok(())
    }

    pub(super) async fn post_batch(&self, cluster: ClusterId, batch: &[TrailNote]) -> Outcome {
        let json = request_of(cluster, batch).to_string();
        match Box::pin(self.0.exchange(json.into(), TIMEOUT)).await {
            Ok(answer) => self.outcome_of(&answer),
            Err(error) => Outcome::Retryable { error, retry_after: None },
        }
    }

    fn outcome_of(&self, answer: &Answer) -> Outcome {
        match answer.status.as_u16() {
            200..=299 => Outcome::Accepted { warning: self.warning_in(&answer.body) },
            429 | 502..=504 => {
                Outcome::Retryable { error: self.0.refusal(answer), retry_after: answer.retry_after }
            }
            _ => Outcome::Refused(self.0.refusal(answer)),
        }
    }

    fn warning_in(&self, body: &[u8]) -> Option<String> {
        let body: Value = serde_json::from_slice(body).ok()?;
        let partial = &body["partialSuccess"];
        let count = &partial["rejectedSpans"];
        let count = count.as_u64().or_else(|| count.as_str()?.parse().ok()).unwrap_or(0);
        let reason = escape_controls(&self.0.excerpt(partial["errorMessage"].as_str().unwrap_or_default()));
        match (count, reason.as_str()) {
            (0, "") => None,
            (0, _) => Some(format!("the collector warns: {reason}")),
            (_, "") => Some(format!("the collector has rejected {count} of the spans; see its log")),
            _ => Some(format!("the collector has rejected {count} of the spans: {reason}")),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn outcome(status: u16, retry_after: Option<Duration>, body: &'static str) -> Outcome {
        let answer = Answer { status: status.try_into().unwrap(), retry_after, body: body.into() };
        Collector(HttpTarget::parse("http://127.0.0.1").unwrap()).outcome_of(&answer)
    }

    #[test]
    fn only_four_statuses_are_retried() {
        let retried: Vec<u16> = (200..600)
            .filter(|&status| matches!(outcome(status, None, ""), Outcome::Retryable { .. }))
            .collect();
        assert_eq!(retried, [429, 502, 503, 504]);
    }

    #[test]
    fn partial_success_gives_a_warning() {
        for (body, expected) in [
            ("", None),
            (r#"{"partialSuccess":{}}"#, None),
            (r#"{"partialSuccess":{"errorMessage":"old"}}"#, Some("warns: old")),
            (r#"{"partialSuccess":{"rejectedSpans":2}}"#, Some("has rejected 2 of the spans; see its log")),
            (
                r#"{"partialSuccess":{"rejectedSpans":"3","errorMessage":"old"}}"#,
                Some("has rejected 3 of the spans: old"),
            ),
        ] {
            let Outcome::Accepted { warning } = outcome(200, None, body) else { panic!("{body}") };
            assert_eq!(warning, expected.map(|text| format!("the collector {text}")));
        }
    }
}
