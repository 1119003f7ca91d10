//! `gfs mount`

mod background;
mod metrics_port;
mod options;

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::Cause;
use gfs_mount::{Mount, MountError};

use crate::args::{self, ClientSettings, TopSettings};
use crate::config;
use crate::connection::session::Session;
use crate::exit::{self, error_with_advice};
use crate::output::print_line;
use crate::process::exit_with_parent;
use crate::process::stop_signal::StopSignal;

use metrics_port::MetricsPort;
use options::MountRequest;

/// The settings file of the Debian package. It is read if neither masters nor another settings file are
/// given, because `mount` runs this program without the variables of a shell, such as `GFS_MASTERS`.
const MACHINE_SETTINGS: &str = "/etc/gfs/client.toml";
/// A background mount waits this long for the masters, or for its timeout if that is shorter, and then mounts
/// without them. This must be less than the 90 s after which systemd gives up on a mount.
const BOOT_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn run(top: &TopSettings, args: args::Mount) -> Result<()> {
    let wanted = MountRequest::parse(&args)?;
    if wanted.is_remount {
        let changed = tokio::task::spawn_blocking(move || gfs_mount::remount(&wanted.point, &wanted.options));
        return changed.await?.map_err(unwrap_cluster_error);
    }
    if args.background {
        return tokio::task::spawn_blocking(background::start_keeper).await?;
    }
    if args.keeper {
        let files = [&wanted.token_file, &args.settings.token_file, &top.token_file];
        let paths = files.into_iter().flatten().filter(|path| !path.as_os_str().is_empty());
        return background::keep_mounted(
            &wanted.point,
            paths.chain([&wanted.point]).all(|path| path.is_absolute()),
        )
        .await;
    }
    exit_with_parent::exit_with_parent()?;
    crate::process::open_file_limit::raise_open_file_limit();
    let is_for_mount = args.is_for_mount();
    let mut settings = args.settings;
    settings.timeout = settings.timeout.or(wanted.timeout);
    settings.token_file = settings.token_file.or_else(|| wanted.token_file.clone());
    if !wanted.masters.is_empty() {
        settings.masters.clone_from(&wanted.masters);
    }
    let has_settings = [&settings.masters, &top.masters].iter().any(|masters| !masters.is_empty())
        || settings.config.as_ref().or(top.config.as_ref()).is_some();
    // As in all other commands, the cluster that the user has logged in to wins over the machine's settings file.
    let has_login = || !is_for_mount && config::CommandSettings::merge(top, &settings).is_ok();
    if !has_settings && Path::new(MACHINE_SETTINGS).exists() && !has_login() {
        settings = ClientSettings { config: Some(MACHINE_SETTINGS.into()), ..settings };
    }
    if !is_for_mount {
        return Session::connect(top, &settings).await?.run_and_close(serve, &wanted).await;
    }
    let merged = config::CommandSettings::merge(top, &settings)?;
    let connecting = tokio::time::timeout(BOOT_TIMEOUT, Session::connect(top, &settings)).await;
    match connecting {
        Ok(Err(error)) if exit::code_of(&error) != exit::UNAVAILABLE => Err(error),
        Ok(Ok(session)) => session.run_and_close(serve, &wanted).await,
        Ok(Err(_)) | Err(_) => serve_without_masters(merged, wanted).await,
    }
}

async fn serve(session: &Session, wanted: &MountRequest) -> Result<()> {
    // Handle signals before mounting, because a signal must not leave a dead mount behind.
    let stop = StopSignal::listen()?;
    let metrics = MetricsPort::bind(wanted).await?;
    let MountRequest { directory, point, options, .. } = wanted;
    let mut options = options.clone();
    if wanted.masters.is_empty() && options.source().starts_with('/') && !wanted.is_for_mount {
        // Name the source `MASTERS:/dir`, as NFS does. Otherwise source and mount point look alike in `df`.
        options = options.name(format!("{}:{directory}", session.settings.masters.join(",")));
    }
    let mount = match Mount::start(session.fs.clone(), directory, point, &options).await {
        Err(MountError::Cluster(Cause::NotFound { .. })) if Path::new(directory).is_dir() => {
            return Err(swapped_arguments_error(directory, point));
        }
        mounted => mounted.map_err(unwrap_cluster_error)?,
    };
    let line = format!("{directory} is mounted at {}", point.display());
    print_mounted(if wanted.is_for_mount { "" } else { &line });
    let _serving = metrics.map(|port| port.serve(&mount));
    serve_then_save_and_unmount(mount, stop).await
}

/// Mounts the cluster although no master answers yet, as after a power cut of all machines.
async fn serve_without_masters(settings: config::CommandSettings, wanted: MountRequest) -> Result<()> {
    let stop = StopSignal::listen()?;
    let metrics = MetricsPort::bind(&wanted).await?;
    let MountRequest { directory, point, options, .. } = wanted;
    let timeout = settings.timeout;
    let client = async move {
        loop {
            match settings.connect().await {
                Ok(fs) => return fs,
                Err(error) => tracing::warn!(%error, "no master answers yet"),
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    let mount = Mount::start_unconnected(client, &directory, &point, &options, timeout).await;
    let mount = mount.map_err(unwrap_cluster_error)?;
    print_mounted(&format!(
        "{directory} is mounted at {}, but no master answers yet: programs wait for one",
        point.display()
    ));
    let _serving = metrics.map(|port| port.serve(&mount));
    serve_then_save_and_unmount(mount, stop).await
}

fn print_mounted(line: &str) {
    if print_line(line).is_err() {
        tracing::debug!("can't print that the cluster is mounted");
    }
}

/// Waits until a user unmounts the file system, or a signal ends this process. Then saves everything.
async fn serve_then_save_and_unmount(mut mount: Mount, mut stop: StopSignal) -> Result<()> {
    // Leave the working directory, which may be inside a mount. It would keep that mount busy: `umount` would
    // fail, and a mount that this one replaces would not end.
    std::env::set_current_dir("/")?;
    let is_stopped = tokio::select! {
        () = mount.wait_until_unmounted() => false,
        () = stop.wait() => true,
    };
    let hurry = async {
        if !is_stopped {
            stop.wait().await;
        }
    };
    let client = mount.connection().cloned();
    let stopped = mount.save_and_unmount(hurry).await.map_err(unwrap_cluster_error);
    if let Some(client) = client {
        client.close().await;
    }
    stopped
}

/// The error if the user has swapped the arguments, and given the mount point before the cluster's directory.
fn swapped_arguments_error(directory: &str, point: &Path) -> anyhow::Error {
    let what = format!("{directory}: not found in the cluster");
    let step = format!("put the cluster's directory first: gfs mount {} {directory}", point.display());
    error_with_advice(exit::NOT_FOUND, what, step)
}

/// Unwraps an error of the cluster, so that `exit.rs` finds its exit code and advice.
fn unwrap_cluster_error(error: MountError) -> anyhow::Error {
    if let MountError::Cluster(error) = error { error.into() } else { error.into() }
}
