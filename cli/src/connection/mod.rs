//! How a command connects to the cluster, and what it tells the user if the cluster doesn't answer. Also how it
//! posts to other systems.
//!
//! May use: `args`, `config`, `exit`, `output`.

pub(crate) mod command_trace;
pub(crate) mod lost_quorum;
pub(crate) mod master_certificate;
pub(crate) mod quorum_advice;
pub(crate) mod reachability;
pub(crate) mod session;
