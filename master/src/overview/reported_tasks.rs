//! The background tasks that other servers have reported.

use std::time::Duration;

use gfs_proto::cache::BoundedCache;
use gfs_proto::pb::{BackgroundTask, ServerTasks};
use gfs_proto::text::escape_controls;
use gfs_proto::time::Moment;

/// Masters and chunkservers report their tasks within five seconds.
const REPORT_AGE_MAX: Duration = Duration::from_secs(15);
/// Maximum number of servers that are remembered, and that an overview lists.
const REMEMBERED_MAX: usize = 256;
const LISTED_MAX: usize = 64;
/// Limits of what one server reports.
const TASKS_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct ReportedTasks(BoundedCache<String, (Moment, Vec<BackgroundTask>), REMEMBERED_MAX>);

/// Cuts a report down to its limits, because its sender may lie.
pub(crate) fn limit_tasks(tasks: &mut Vec<BackgroundTask>) {
    *tasks = tasks.iter().take(TASKS_MAX).cloned().collect();
    for text in tasks.iter_mut().flat_map(|task| [&mut task.name, &mut task.purpose, &mut task.last_error]) {
        *text = escape_controls(&text[..text.floor_char_boundary(TEXT_BYTES_MAX)]);
    }
}

impl ReportedTasks {
    pub(crate) fn record(&mut self, server: String, mut tasks: Vec<BackgroundTask>, now: Moment) {
        limit_tasks(&mut tasks);
        self.0.insert(server, (now, tasks));
    }

    /// The recent reports, with those of `others`.
    pub(crate) fn list(
        &self,
        others: impl Iterator<Item = (String, Vec<BackgroundTask>)>,
        now: Moment,
    ) -> Vec<ServerTasks> {
        let recent = self.0.iter().filter(|(_, (at, _))| now.since(*at) < REPORT_AGE_MAX);
        let all = recent.map(|(server, (_, tasks))| (server.clone(), tasks.clone())).chain(others);
        let mut all: Vec<_> = all.filter(|(_, tasks)| !tasks.is_empty()).collect();
        all.sort_by_cached_key(|(server, tasks)| {
            (tasks.iter().all(|task| task.failures_in_a_row == 0), server.clone())
        });
        let message = |report| {
            let mut listed = ServerTasks::default();
            (listed.server, listed.tasks) = report;
            listed
        };
        all.into_iter().take(LISTED_MAX).map(message).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_server_is_listed_first_until_its_report_is_old() {
        let (mut reported, now) = (ReportedTasks::default(), Moment::default());
        for number in 0..100 {
            let mut task = BackgroundTask::default();
            (task.name, task.failures_in_a_row) = ("\n".repeat(1000), (number == 99).into());
            reported.record(format!("chunkserver s{number}"), vec![task; 1000], now);
        }
        let listed = reported.list(std::iter::empty(), now);
        assert_eq!(
            (listed.len(), &*listed[0].server, listed[0].tasks.len()),
            (LISTED_MAX, "chunkserver s99", TASKS_MAX)
        );
        assert_eq!(listed[0].tasks[0].name, r"\n".repeat(TEXT_BYTES_MAX));
        assert!(reported.list(std::iter::empty(), now.plus(REPORT_AGE_MAX)).is_empty());
    }
}
