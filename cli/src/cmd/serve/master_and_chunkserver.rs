//! `gfs master` and `gfs chunkserver`: run one server until a stop signal.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Result;
use gfs_proto::text::shell_quote;
use gfs_proto::{Environment, call_log};
use rustix::fs::Access;
use tokio_util::sync::CancellationToken;

use crate::exit::usage_error;
use crate::listeners::listen_as_server;
use crate::output::print_value;
use crate::output::results::ClusterResult;
use crate::process::logging::answer_operators;
use crate::process::shared_directory::make_private_if_unused;
use crate::process::stop_signal::StopSignal;
use crate::process::telemetry::publish_metrics;
use crate::values::local_path;
use crate::values::owners::NameCache;
use crate::{args, config};

pub(crate) async fn run_master(top: &args::TopSettings, flags: args::Master) -> Result<()> {
    let (config, listen) = config::master_settings(top, flags)?;
    create_data_directory(&config.data)?;
    check_directory_access(&config.data)?;
    make_private_if_unused(&config.data);
    let environment = Environment::real();
    let listener = listen_as_server(&environment, &listen, config.advertise.as_deref()).await?;
    publish_metrics()?;
    gfs_proto::front_page::set_renderer(gfs_page::answer_for_master);
    answer_operators(config::describe_master(&config, &listen));
    start_call_log(config.call_log_bytes, &config.data, config.advertise.as_ref().unwrap_or(&listen))?;
    // Spawn the master: if it ran on the main thread, each of its timers would wake both a worker and the main thread.
    let master = gfs_master::run(config, environment, listener, stop_on_signal()?);
    let ended = tokio::spawn(flush_call_log_after(master)).await;
    ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
    tracing::info!("stopped");
    Ok(())
}

pub(crate) async fn run_chunkserver(top: &args::TopSettings, flags: args::Chunkserver) -> Result<()> {
    // Don't create the data directories here: the chunkserver does, and starts without a directory whose disk is
    // broken.
    let (mut config, listen) = config::chunkserver_settings(top, flags)?;
    config.data.iter().for_each(|directory| make_private_if_unused(directory));
    let program = std::env::current_exe().unwrap_or_else(|_| "/proc/self/exe".into());
    config.watcher = vec![program.into(), "watch-chunkserver".into(), "--".into()];
    config.watcher.extend(config.data.iter().map(Into::into));
    let environment = Environment::real();
    let listener = listen_as_server(&environment, &listen, config.advertise.as_deref()).await?;
    publish_metrics()?;
    answer_operators(config::describe_chunkserver(&config, &listen));
    start_call_log(config.call_log_bytes, &config.data[0], config.advertise.as_ref().unwrap_or(&listen))?;
    flush_call_log_after(gfs_chunkserver::run(config, environment, listener, stop_on_signal()?)).await?;
    tracing::info!("stopped");
    Ok(())
}

fn start_call_log(bytes: Option<u64>, data: &Path, address: &str) -> Result<()> {
    if let Some(bytes) = bytes {
        call_log::start(data, bytes, address)?;
        tracing::info!(directory = %data.join(call_log::DIRECTORY).display(), bytes, "logging all calls");
    }
    Ok(())
}

async fn flush_call_log_after<T>(server: impl Future<Output = T>) -> T {
    let ended = server.await;
    if let Some(log) = call_log::running() {
        log.flush().await;
    }
    ended
}

pub(crate) fn detach_disk(top: &args::TopSettings, flags: &args::DetachDisk) -> Result<()> {
    let directory = local_path::resolve(&flags.directory)?;
    tokio::task::block_in_place(|| gfs_chunkserver::detach_directory(&directory))?;
    let directory = directory.display().to_string();
    print_value(flags.json || top.json, &ClusterResult::DiskDetached { directory: &directory }, || {
        format!("{directory} is detached: add it to the --data of a chunkserver of its cluster")
    })
}

pub(crate) async fn watch_chunkserver(flags: &args::WatchChunkserver) -> Result<()> {
    // When a server has crashed, systemd sends SIGTERM to its other processes. This one has to report first.
    let _ignored = StopSignal::listen()?;
    let input = tokio::io::BufReader::new(tokio::io::stdin());
    Ok(gfs_chunkserver::report_end_of_chunkserver(input, &flags.data, &Environment::real()).await?)
}

pub(crate) fn create_data_directory(dir: &Path) -> Result<()> {
    gfs_proto::files::create_private_directory(dir).map_err(|error| {
        let step = if error.kind() == ErrorKind::PermissionDenied {
            ": if the directory's disk is not mounted, mount it; otherwise create the directory as root, and make the user who runs this server its owner"
        } else {
            ""
        };
        anyhow::Error::from(error).context(format!("can't make the directory {}{step}", dir.display()))
    })
}

/// Checks that this process may write in a directory. Otherwise the server would only report that it can't open
/// some file in it.
fn check_directory_access(directory: &Path) -> Result<()> {
    if rustix::fs::access(directory, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK).is_ok() {
        return Ok(());
    }
    let mut names = NameCache::default();
    let user = names.user_name(Some(rustix::process::getuid().as_raw())).to_owned();
    let owner = names.user_name(std::fs::metadata(directory).ok().map(|found| found.uid()));
    let path = directory.display().to_string();
    Err(usage_error(format!(
        "the user {user}, who runs this server, can't write in {path}, which belongs to {owner}: `chown -R {user} {}` changes that",
        shell_quote(&path)
    )))
}

pub(crate) fn stop_on_signal() -> Result<CancellationToken> {
    let stop = CancellationToken::new();
    let mut signal = StopSignal::listen()?;
    let token = stop.clone();
    tokio::spawn(async move {
        signal.wait().await;
        tracing::info!("stopping on a signal");
        token.cancel();
    });
    Ok(stop)
}
