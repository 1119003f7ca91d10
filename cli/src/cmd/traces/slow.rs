//! `gfs slow`

use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::TraceId;
use gfs_proto::text::show_rough_duration;
use gfs_proto::trace::TRACES_ASKED_MAX;

use super::collector::Collector;
use super::follow::follow;
use super::hanging_disks::find_hanging_disks;
use super::operation::{Operation, SLOW_US};
use super::report;
use crate::args::{self, TopSettings};
use crate::connection::session::{Session, run_connected};
use crate::exit::{self, error_with_advice, print_to_stderr, usage_error};
use crate::output::{print_json, print_line, table};

/// Servers keep their spans for this long.
const SINCE_MAX: Duration = Duration::from_secs(3600);

pub(crate) async fn run(top: &TopSettings, args: &args::Slow) -> Result<()> {
    if args.since > SINCE_MAX {
        return Err(usage_error(
            "--since can be at most 1h, because the servers keep their traces for only an hour; to cover a longer time, keep `gfs slow --follow` running",
        ));
    }
    let collector = args.otlp.as_deref().map(Collector::parse).transpose()?;
    let show = async |session: &Session, args: &args::Slow| match args.trace_id {
        Some(trace_id) => explain(session, trace_id, collector.as_ref()).await,
        None if args.follow => follow(session, args.since, collector.as_ref()).await,
        None => list(session, args, collector.as_ref()).await,
    };
    run_connected(top, &args.settings, show, args).await
}

async fn explain(session: &Session, trace_id: TraceId, collector: Option<&Collector>) -> Result<()> {
    let (admin, trace_ids) = (session.fs.admin(), [trace_id]);
    let (found, hanging) = tokio::join!(admin.calls_of_trails(&trace_ids), find_hanging_disks(&admin));
    let found = found?;
    report::gaps(&found).iter().for_each(|line| print_to_stderr(line));
    let Some(operation) = Operation::all_of(found.notes.clone(), &hanging).pop() else {
        let step = "servers keep traces of fast calls only briefly, and traces of other calls for an hour or until they restart; \
                    `gfs slow` lists what they have";
        return Err(error_with_advice(exit::NOT_FOUND, format!("no server has the trace {trace_id}"), step));
    };
    session.print(&report::to_json(&operation, &found), || report::explain(&operation, &found))?;
    match collector {
        Some(collector) => collector.post(session.fs.cluster_id(), &operation.spans).await,
        None => Ok(()),
    }
}

async fn list(session: &Session, args: &args::Slow, collector: Option<&Collector>) -> Result<()> {
    let admin = session.fs.admin();
    let (found, hanging) = tokio::join!(admin.slow_calls(args.since), find_hanging_disks(&admin));
    let found = found?;
    report::gaps(&found).iter().for_each(|line| print_to_stderr(line));
    let all = Operation::all_of(found.notes.clone(), &hanging);
    let of_kind = |has_failed| all.iter().filter(move |it| it.main.is_fault == has_failed).take(args.limit);
    let shown: Vec<_> = of_kind(false).chain(of_kind(true)).collect();
    if session.json {
        shown.iter().try_for_each(|operation| print_json(&report::to_json(operation, &found)))?;
    } else if let Some(first) = shown.first() {
        let heading = report::LIST_HEADING.map(str::to_owned);
        let rows: Vec<_> = [heading].into_iter().chain(shown.iter().map(|it| report::list_row(it))).collect();
        print_line(&table(&rows, 1..3).join("\n"))?;
        let more = match (all.len() - shown.len(), found.left_out) {
            (0, 0) => String::new(),
            (count, 0) => format!("{count} more are not shown. "),
            (count, _) => format!("At least {count} more are not shown. "),
        };
        print_line(&format!("\n{more}`gfs slow {}` says what to do about the first.", first.trace_id))?;
    } else if all.is_empty() {
        print_line(&format!(
            "No operation failed in the last {}, and no call took {} or more.\n\
             Many quicker calls can add up: `gfs stats DIR` counts those of a mount, and `gfs top` shows the load.",
            show_rough_duration(args.since),
            report::show_us(SLOW_US)
        ))?;
    }
    let Some(collector) = collector else { return Ok(()) };
    for some in shown.chunks(TRACES_ASKED_MAX) {
        let trace_ids: Vec<_> = some.iter().map(|operation| operation.trace_id).collect();
        collector.post(session.fs.cluster_id(), &admin.calls_of_trails(&trace_ids).await?.notes).await?;
    }
    Ok(())
}
