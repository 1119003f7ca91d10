//! The shared handle of a connection. It is defined here because `Gfs` contains one and lends it out; its calls are in
//! `legacy/`.

use std::sync::Arc;

use super::core::Core;

/// A connection to a cluster, with the calls of older releases. Clones share it. New programs use
/// [`Gfs`](crate::fs::Gfs); [`Client::fs`] returns one with the same session.
///
/// After [`Error::DeadlineExceeded`](crate::Error::DeadlineExceeded) and
/// [`Error::SessionExpired`](crate::Error::SessionExpired) a change may have happened, and may still happen. After any
/// other error it has not, except for a part of a write of more than 1 MiB or across a chunk border.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) core: Arc<Core>,
}
