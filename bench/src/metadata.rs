//! Measures creates and lookups at the masters.

use anyhow::Result;
use gfs_client::fs::Gfs;

use crate::table::Table;
use crate::timing::Calls;
use crate::{Bench, Workload, baselines};

/// Maximum number of sessions, each with its own connection, that the callers share.
pub(crate) const CLIENTS_MAX: usize = 16;
/// Approximate size of a log entry that creates a file.
const COMMAND_BYTES: usize = 200;

/// Measures creates and lookups by this many callers in parallel.
pub(crate) async fn run(
    bench: &Bench,
    count: usize,
    table: &mut Table,
    is_wanted: impl Fn(Workload) -> bool,
) -> Result<()> {
    let callers = Callers::prepare(bench, count).await?;
    let echo = baselines::echo(&bench.masters, count, bench.duration / 2).await?.per_second;
    if is_wanted(Workload::Mutation) {
        let synced = baselines::synced_log(&bench.directory, COMMAND_BYTES, count, bench.duration / 2)?;
        let creates = callers.create_calls();
        let round = bench.operations(echo.min(synced), creates.repeat_for(bench.duration)).await?;
        table.add(creates.name, "ops/s", "the lower of gRPC echo and 3 synced logs", round);
    }
    if is_wanted(Workload::Lookup) {
        let lookups = callers.lookup_calls();
        let round = bench.operations(echo, lookups.repeat_for(bench.duration)).await?;
        table.add(lookups.name, "ops/s", "gRPC echo", round);
    }
    callers.clients[0].remove(&callers.directory).recursive().await?;
    Ok(())
}

/// Callers that work in parallel, each in a directory of its own.
#[derive(Clone)]
pub(crate) struct Callers {
    count: usize,
    clients: Vec<Gfs>,
    directory: String,
}

impl Callers {
    pub(crate) async fn prepare(bench: &Bench, count: usize) -> Result<Self> {
        let clients = bench.clients(count.min(CLIENTS_MAX)).await?;
        let callers =
            Self { count, clients, directory: format!("/bench/metadata-{}", rand::random::<u64>()) };
        callers.clients[0].create_dir(&callers.directory).parents().await?;
        // This also opens the session of each client, which is not measured.
        let make_directory =
            async |caller| callers.client(caller).create_dir(callers.directory_of(caller)).parents().await;
        futures::future::try_join_all((0..count).map(make_directory)).await?;
        Ok(callers)
    }

    fn client(&self, caller: usize) -> Gfs {
        self.clients[caller % self.clients.len()].clone()
    }

    fn directory_of(&self, caller: usize) -> String {
        format!("{}/{caller}", self.directory)
    }

    pub(crate) fn create_calls(&self) -> Calls {
        let callers = self.clone();
        Calls::new("create", self.count, move |caller, number| {
            let (client, path) =
                (callers.client(caller), format!("{}/{number}", callers.directory_of(caller)));
            async move { Ok(client.create(&path).replication(3).await.map(drop)?) }
        })
    }

    pub(crate) fn lookup_calls(&self) -> Calls {
        let callers = self.clone();
        Calls::new("lookup", self.count, move |caller, _| {
            let (client, path) = (callers.client(caller), callers.directory_of(caller));
            async move { Ok(client.attributes(&path).await.map(drop)?) }
        })
    }
}
