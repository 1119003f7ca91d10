//! A directory of a gfs cluster as an `ObjectStore`, for DataFusion, delta-rs, parquet and others.
//!
//! ```no_run
//! use gfs_client::fs::Gfs;
//! use gfs_object_store::GfsStore;
//! use object_store::ObjectStoreExt;
//!
//! # async fn demo() -> Result<(), Box<dyn std::error::Error>> {
//! let store = GfsStore::new(Gfs::connect("127.0.0.1:7000").await?).with_root("/lake");
//! store.put(&"notes/today".into(), "Files are broken into chunks.\n".into()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! [`GfsStore`] implements the trait of both `object_store` 0.13 and 0.14, so it fits whichever of them a program uses.

#![deny(missing_docs)]
#![expect(clippy::duplicate_mod, reason = "the same code is compiled for each release of object_store")]

mod v0_13;
mod v0_14;

use std::fmt;

use gfs_client::fs::Gfs;

/// The files below a directory of a cluster, as objects. Clones share the connection.
///
/// The connection belongs to the tokio runtime in which it was made: keep that runtime as long as the store.
#[derive(Clone, Debug)]
pub struct GfsStore {
    fs: Gfs,
    /// Without `/` at its end, so it is empty for the whole cluster.
    root: String,
}

impl GfsStore {
    /// A store of all files of the cluster: the object `a/b` is the file `/a/b`.
    pub fn new(fs: Gfs) -> Self {
        Self { fs, root: String::new() }
    }

    /// A store of the files below a directory, such as `/lake`. The first object makes the directory.
    #[must_use]
    pub fn with_root(self, directory: &str) -> Self {
        Self { root: directory.trim_end_matches('/').to_owned(), ..self }
    }

    /// The path in the cluster of an object or a prefix.
    fn path_of(&self, location: impl AsRef<str>) -> String {
        match location.as_ref() {
            "" if !self.root.is_empty() => self.root.clone(),
            location => format!("{}/{location}", self.root),
        }
    }
}

impl fmt::Display for GfsStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GfsStore({})", self.path_of(""))
    }
}

/// Compiles the examples of the manual.
#[cfg(doctest)]
#[doc = include_str!("../../docs/use/object-store.md")]
struct Manual;
