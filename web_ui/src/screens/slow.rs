//! Slow and failed requests, and where the time of one went.

use maud::{Html, html};

use crate::address::{Fields, Link};
use crate::context::Context;
use crate::look::icons::Icon;
use crate::look::parts::{self, ROWS_MAX};
use crate::look::values::name;
use crate::shell::{Failure, quote};

/// These screens don't refresh by themselves, because the leader asks every server for them.
pub(super) async fn show(context: &Context<'_>, query: &Fields) -> Result<Html, Failure> {
    if let Some(trace_id) = query.find("trace") {
        let report = context.shell.explain_trace(trace_id).await?;
        return Ok(html! {
            (parts::heading("Trace", "Where the time of one operation went.", html! { a.button href="slow" { "All slow requests" } }))
            pre.card.padded.report data-still tabindex="0" role="group" aria-label="The trace" { (report) }
            div { (parts::command(&format!("gfs trace {}", quote(trace_id)))) }
        });
    }
    let requests = context.shell.slow_requests().await?;
    let skipped = parts::skipped_rows(query).min(requests.len());
    let text = "Slow and failed operations of the 15 minutes before this screen was opened.";
    Ok(html! {
        (parts::heading("Slow requests", text, html! { a.button href="slow" data-stay { "Refresh" } }))
        div.card data-still {
            @if requests.is_empty() {
                (parts::empty(Icon::CLOCK, "No slow requests", "The servers that answer report none. `gfs slow --since 1h` looks further back.", ""))
            } @else {
                table {
                    thead { tr { th { "Operation" } th.number { "Took" } th.grow.wide { "Most time went to" } th.extra { "By" } th.number.wide { "Began" } } }
                    tbody { @for request in requests[skipped..].iter().take(ROWS_MAX) { tr {
                        td { a.short href=(Link::to("slow").with("trace", &request.trace_id)) { (name(&request.operation)) } }
                        td.number { (request.took) }
                        td.grow.wide { (name(&request.cause)) }
                        td.extra.muted { span.short { (name(&request.by)) } }
                        td.number.wide.muted { (request.began) }
                    } } }
                }
            }
            (parts::counted_pager(&Link::to("slow"), skipped, requests.len() - skipped))
        }
    })
}
