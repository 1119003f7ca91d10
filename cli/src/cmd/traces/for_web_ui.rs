//! The results of `gfs slow` and `gfs trace`, for the web UI.

use std::time::Duration;

use futures::FutureExt;
use gfs_client::fs::{Gfs, TraceId};
use gfs_page::{Failure, SlowRequest};

use super::hanging_disks::find_hanging_disks;
use super::operation::Operation;
use super::report;

/// The default of `gfs slow --since`.
const SINCE: Duration = Duration::from_secs(15 * 60);

pub(crate) async fn list(fs: &Gfs) -> Result<Vec<SlowRequest>, Failure> {
    let admin = fs.admin();
    let (found, hanging) = tokio::join!(admin.slow_calls(SINCE), find_hanging_disks(&admin).boxed());
    let row = |operation: &Operation| {
        let [trace_id, began, took, operation, by, cause] = report::list_row(operation);
        SlowRequest { trace_id, began, took, operation, by, cause }
    };
    Ok(Operation::all_of(found?.notes, &hanging).iter().map(row).collect())
}

pub(crate) async fn explain(fs: &Gfs, trace_id: &str) -> Result<String, Failure> {
    let unknown = || Failure::new("No server has this trace. Servers keep traces for at most an hour.");
    let (admin, trace_ids) = (fs.admin(), [trace_id.parse::<TraceId>().map_err(|_| unknown())?]);
    let (found, hanging) =
        tokio::join!(admin.calls_of_trails(&trace_ids), find_hanging_disks(&admin).boxed());
    let found = found?;
    let operation = Operation::all_of(found.notes.clone(), &hanging).pop().ok_or_else(unknown)?;
    let mut lines = report::gaps(&found);
    lines.push(report::explain(&operation, &found));
    Ok(lines.join("\n"))
}
