//! The steps of one round. Each step measures a cluster once, and adds a few rows to the table.

use anyhow::Result;
use gfs_tests::Cluster;

use crate::table::Table;
use crate::timing::Calls;
use crate::{Arguments, Bench, Workload, append, large_objects, locks, metadata, mount, sdk, stream};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Streams { streams: usize },
    Append { appenders: usize, files: usize },
    Metadata { callers: usize },
    Sdk,
    Objects { streams: u64 },
    Mount,
    Locks,
}

impl Step {
    /// The steps of the workloads that the arguments ask for.
    pub(crate) fn wanted(arguments: &Arguments) -> Vec<Self> {
        let mut steps = Vec::new();
        let mut add = |workloads: &[Workload], more: &[Self]| {
            if workloads.iter().any(|workload| arguments.wants(*workload)) {
                steps.extend(more);
            }
        };
        add(&[Workload::Write, Workload::Read], &[1, 4].map(|streams| Self::Streams { streams }));
        let appends = [(1, 1), (16, 1), (16, 16), (64, 1), (64, 16)];
        add(&[Workload::Append], &appends.map(|(appenders, files)| Self::Append { appenders, files }));
        add(
            &[Workload::Mutation, Workload::Lookup],
            &[1, 16, 64, 256].map(|callers| Self::Metadata { callers }),
        );
        add(&[Workload::Sdk], &[Self::Sdk]);
        add(&[Workload::Objects], &[1, 4].map(|streams| Self::Objects { streams }));
        add(&[Workload::Mount], &[Self::Mount]);
        add(&[Workload::Locks], &[Self::Locks]);
        steps
    }

    /// The calls that this step measures; none if it measures streams.
    pub(crate) async fn prepare_calls(self, arguments: &Arguments, bench: &Bench) -> Result<Vec<Calls>> {
        Ok(match self {
            Self::Append { appenders, files } => {
                vec![append::prepare_appends(bench, appenders, files).await?]
            }
            Self::Metadata { callers } => {
                let callers = metadata::Callers::prepare(bench, callers).await?;
                let creates = arguments.wants(Workload::Mutation).then(|| callers.create_calls());
                let lookups = arguments.wants(Workload::Lookup).then(|| callers.lookup_calls());
                creates.into_iter().chain(lookups).collect()
            }
            Self::Streams { .. } | Self::Sdk | Self::Objects { .. } | Self::Mount | Self::Locks => Vec::new(),
        })
    }

    /// `cluster` is `None` if the user gave `--masters`. The steps with mounts are then skipped.
    pub(crate) async fn run(
        self,
        arguments: &Arguments,
        bench: &Bench,
        cluster: Option<&Cluster>,
        round: usize,
        table: &mut Table,
    ) -> Result<()> {
        let wanted = |workload| arguments.wants(workload);
        match (self, cluster) {
            (Self::Streams { streams }, _) => stream::write_and_read(bench, streams, table, wanted).await,
            (Self::Append { appenders, files }, _) => append::run(bench, appenders, files, table).await,
            (Self::Metadata { callers }, _) => metadata::run(bench, callers, table, wanted).await,
            (Self::Sdk, _) => sdk::run(bench, table).await,
            (Self::Objects { streams }, _) => large_objects::run(bench, streams, table).await,
            (Self::Mount, Some(cluster)) => mount::run(bench, cluster, round, table).await,
            (Self::Locks, Some(cluster)) => locks::run(bench, cluster, round, table).await,
            (Self::Mount | Self::Locks, None) => Ok(()),
        }
    }
}
