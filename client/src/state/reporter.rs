//! What a gateway or mount reports about itself, and the name of a client in its spans.

use gfs_types::pb;
use parking_lot::Mutex;

use crate::state::master_group::MasterGroup;

/// Has a report if this client is a gateway or a mount. Locked briefly, never across `.await`.
#[derive(Default)]
pub(crate) struct Reporter(Mutex<Option<pb::DoorReport>>);

impl Reporter {
    pub(crate) fn begin(&self, report: pb::DoorReport) {
        *self.0.lock() = Some(report);
    }
    pub(crate) fn set_drives(&self, problems: &[pb::DriveProblem]) {
        self.0.lock().iter_mut().for_each(|report| report.drives = problems.to_vec());
    }
    /// Returns whether the number of failing tasks has changed.
    pub(crate) fn set_tasks(&self, tasks: Vec<pb::BackgroundTask>) -> bool {
        let failing =
            |tasks: &[pb::BackgroundTask]| tasks.iter().filter(|task| task.failures_in_a_row > 0).count();
        self.0
            .lock()
            .as_mut()
            .is_some_and(|report| failing(&tasks) != failing(&std::mem::replace(&mut report.tasks, tasks)))
    }

    pub(crate) fn end(&self) {
        *self.0.lock() = None;
    }

    /// The report with the present counts.
    pub(crate) fn report(&self, masters: &MasterGroup) -> Option<pb::DoorReport> {
        let door = self.0.lock().clone()?;
        let counts = masters.span_store.request_counts();
        Some(pb::DoorReport {
            calls: counts.totals.iter().map(|totals| totals.count).sum(),
            errors: counts.totals.iter().map(|totals| totals.errors).sum(),
            recent_errors: counts.recent_errors,
            lost_files: counts.recently_lost_files,
            session: masters.sessions.current().unwrap_or_default().raw(),
            ..door
        })
    }

    /// This client's name in its spans.
    pub(crate) fn name_in_notes(&self) -> String {
        let door = self.0.lock().as_ref().map(|door| format!("{} {}", door.kind, door.name));
        door.unwrap_or_else(|| format!("client {}", host_name()))
    }
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
