//! Start and end of a program that serves a socket on the node.

use std::fs::File;
use std::path::Path;

use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio_stream::wrappers::UnixListenerStream;

use super::directories::{if_present, make_parent};
use crate::error::{Error, Result};

/// The kernel's limit for the path of a socket.
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Fails while another process has the lock. After a forced deletion, a pod can start while the former one still runs.
pub(crate) fn lock(path: &Path) -> Result<File> {
    let file = make_parent(path).and_then(|()| File::create(path));
    let file = file.map_err(Error::at_path("make", path))?;
    file.try_lock().map_err(|error| {
        Error::unusable(
            format!("can't lock {} ({error})", path.display()),
            "wait until the previous pod on this node has terminated",
        )
    })?;
    Ok(file)
}

/// Listens at a path, in place of a killed process.
pub(crate) fn listen(path: &Path) -> Result<UnixListenerStream> {
    if path.as_os_str().len() > SOCKET_PATH_BYTES_MAX {
        let problem = format!("the path {} is too long for a socket", path.display());
        return Err(Error::unusable(problem, "set a shorter volumes.driverName in the Helm values"));
    }
    let cleared = make_parent(path).and_then(|()| if_present(std::fs::remove_file(path)));
    let listener = cleared.and_then(|_| UnixListener::bind(path));
    Ok(UnixListenerStream::new(listener.map_err(Error::at_path("listen at", path))?))
}

/// The error for a server that has ended by itself.
pub(crate) fn ended(result: Result<(), impl std::fmt::Debug>) -> Error {
    Error::unusable(format!("a server inside this process has stopped ({result:?})"), "restart the process")
}

/// Completes at SIGTERM, from this call on.
pub(crate) fn termination() -> Result<impl Future<Output = ()>> {
    let mut signals = signal(SignalKind::terminate()).map_err(Error::io("wait for SIGTERM"))?;
    Ok(async move {
        signals.recv().await;
    })
}
