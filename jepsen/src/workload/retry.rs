//! Tests that requests take effect exactly once: runs other workloads over connections that break all the
//! time. Clients lose answers and repeat requests under their ids, while primaries, chunks and leaders
//! change.

use futures::FutureExt;
use futures::future::BoxFuture;

use super::raw_client::{Requests, make_root};
use super::{Minimum, Workload, append, cells, files, namespace};
use crate::check;
use crate::hosts::flaky_network::flaky;

/// Directory of the workload `retry-names`.
const ROOT: &str = "/retry-names";

/// Appends: each record must be in the file once.
pub(super) const APPENDS: Workload = Workload {
    name: "retry",
    minimum: Minimum { all_per_second: 5, quiet_per_second: 10 },
    prepare: |scene| append::prepare(scene, "/retry").boxed_local(),
    client: |scene, number| -> BoxFuture<'static, anyhow::Result<()>> {
        let environment = flaky(&scene.environment);
        append::client(scene, number, "/retry", environment).boxed()
    },
    finish: |scene| append::finish(scene, "/retry").boxed_local(),
    check: check::append::check,
    ..Workload::PLAIN
};

/// Writes at given offsets: a repeated request must not overwrite later data.
pub(super) const CELLS: Workload = Workload {
    name: "retry-cells",
    minimum: Minimum { all_per_second: 5, quiet_per_second: 10 },
    prepare: |scene| cells::prepare(scene, "/retry-cells").boxed_local(),
    client: |scene, number| -> BoxFuture<'static, anyhow::Result<()>> {
        let environment = flaky(&scene.environment);
        cells::client(scene, number, "/retry-cells", environment).boxed()
    },
    finish: |scene| cells::finish(scene, "/retry-cells").boxed_local(),
    check: check::cells::check,
    ..Workload::PLAIN
};

/// Names: a repeated create must return the first answer, not "already exists".
pub(super) const NAMES: Workload = Workload {
    name: "retry-names",
    minimum: Minimum { all_per_second: 3, quiet_per_second: 3 },
    prepare: |scene| async move { make_root(&scene, ROOT).await }.boxed_local(),
    client: |scene, number| -> BoxFuture<'static, anyhow::Result<()>> {
        let environment = flaky(&scene.environment);
        namespace::client(scene, number, ROOT, environment, Requests::Current).boxed()
    },
    finish: |scene| namespace::finish(scene, ROOT).boxed_local(),
    check: check::namespace::check,
    writes_chunks: false,
    ..Workload::PLAIN
};

/// Small files: a repeated group must not make its files again, nor a repeated condition fail on its own change.
pub(super) const FILES: Workload = Workload {
    name: "retry-files",
    minimum: Minimum { all_per_second: 3, quiet_per_second: 3 },
    prepare: |scene| files::prepare(scene, "/retry-files").boxed_local(),
    client: |scene, number| -> BoxFuture<'static, anyhow::Result<()>> {
        let environment = flaky(&scene.environment);
        files::client(scene, number, "/retry-files", environment).boxed()
    },
    finish: |scene| files::finish(scene, "/retry-files").boxed_local(),
    check: check::files::check,
    ..Workload::PLAIN
};
