//! The features and limits that the mount asks of the kernel at its start.

use std::io;

use fuser::{InitFlags, KernelConfig};

/// Maximum size of one request. By default, Linux sends no larger ones.
pub(crate) const REQUEST_BYTES_MAX: u32 = 1 << 20;
/// Maximum number of background requests that the kernel may send at a time, for example to read ahead.
const BACKGROUND_MAX: u16 = 128;

pub(super) fn negotiate(config: &mut KernelConfig, has_local_locks: bool) -> io::Result<()> {
    // Without AUTO_INVAL_DATA, a program could read old pages after another host has written. Without
    // HANDLE_KILLPRIV_V2, each write would first ask for an extended attribute.
    let wanted = InitFlags::FUSE_AUTO_INVAL_DATA
        | InitFlags::FUSE_DO_READDIRPLUS
        | InitFlags::FUSE_READDIRPLUS_AUTO
        | InitFlags::FUSE_PARALLEL_DIROPS
        | InitFlags::FUSE_CACHE_SYMLINKS
        | InitFlags::FUSE_EXPORT_SUPPORT
        | InitFlags::FUSE_HANDLE_KILLPRIV_V2
        | InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP;
    let locks = InitFlags::FUSE_POSIX_LOCKS | InitFlags::FUSE_FLOCK_LOCKS;
    let wanted = if has_local_locks { wanted } else { wanted | locks };
    if let Err(lacking) = config.add_capabilities(wanted & config.capabilities()) {
        tracing::warn!(?lacking, "the kernel refuses FUSE capabilities");
    }
    // With ASYNC_DIO, which fuser asks for, the parts of a large append could arrive in any order.
    config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
    // If the kernel refuses a value, use the nearest possible one.
    if let Err(nearest) = config.set_max_write(REQUEST_BYTES_MAX) {
        config.set_max_write(nearest).map_err(|_| io::ErrorKind::InvalidInput)?;
    }
    if let Err(nearest) = config.set_max_background(BACKGROUND_MAX) {
        config.set_max_background(nearest).map_err(|_| io::ErrorKind::InvalidInput)?;
    }
    Ok(())
}
