//! Trace of the events of each chunk, for the checkers of `jepsen`: which server was the primary at which
//! time, which mutations each member applied in which order, and which were acknowledged.
//!
//! Off unless `RUST_LOG` has `gfs::lease=trace`. Lines of one chunk are written under its lock, in the order
//! of the events.

use gfs_proto::id::{ChunkHandle, ChunkVersion, Serial};
use gfs_proto::time::machine_ns;

/// Traces that this server has stored a grant's version on disk, which ends its role in any older version.
pub(crate) fn log_version_stored(
    handle: ChunkHandle,
    version: ChunkVersion,
    members: impl Iterator<Item = u64>,
) {
    tracing::trace!(
        target: "gfs::lease",
        handle = handle.raw(),
        version = version.raw(),
        members = members.map(|member| member.to_string()).collect::<Vec<_>>().join(","),
        at_ns = machine_ns(),
        "stored"
    );
}

/// This server is the primary of the version from now on.
pub(crate) fn log_became_primary(handle: ChunkHandle, version: ChunkVersion) {
    let handle = handle.raw();
    let version = version.raw();
    tracing::trace!(target: "gfs::lease", handle, version, at_ns = machine_ns(), "primary");
}

pub(crate) fn log_applied(handle: ChunkHandle, version: ChunkVersion, serial: Serial) {
    let handle = handle.raw();
    let version = version.raw();
    let serial = serial.raw();
    tracing::trace!(target: "gfs::lease", handle, version, serial, at_ns = machine_ns(), "applied");
}

/// An order has come again for a mutation that this member has.
pub(crate) fn log_repeated(handle: ChunkHandle, version: ChunkVersion, serial: Serial) {
    let (handle, version, serial) = (handle.raw(), version.raw(), serial.raw());
    tracing::trace!(target: "gfs::lease", handle, version, serial, at_ns = machine_ns(), "repeated");
}

/// A mutation is about to be acknowledged to a client.
pub(crate) fn log_acknowledged(handle: ChunkHandle, version: ChunkVersion, serial: Serial) {
    let handle = handle.raw();
    let version = version.raw();
    let serial = serial.raw();
    tracing::trace!(target: "gfs::lease", handle, version, serial, at_ns = machine_ns(), "acknowledged");
}
