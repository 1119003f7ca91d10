//! The module `gfs._native`: blocking calls of the Rust SDK. The Python code in `gfs/` gives them their defaults, types
//! and documentation.

mod connection;
mod convert;
mod cursor;
mod events;
mod file;
mod lock;
mod log;
mod runtime;
mod undelete;
mod versions;

use gfs_features as _;

#[pyo3::pymodule(name = "_native", gil_used = true)]
mod native {
    #[pymodule_export]
    use crate::connection::{Connection, Entries, masters_of_token};
    #[pymodule_export]
    use crate::events::Events;
    #[pymodule_export]
    use crate::file::{File, Pieces, SharedFile};
    #[pymodule_export]
    use crate::lock::Lock;
    #[pymodule_export]
    use crate::log::{Log, Records};
    #[pymodule_export]
    use crate::runtime::{pause_for_fork, resume_after_fork};
    #[pymodule_export]
    use crate::versions::Versions;

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
