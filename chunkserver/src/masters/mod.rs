//! What a chunkserver tells the masters and learns from them, from its registration to its end. Their orders arrive
//! in `requests`.
//!
//! May use: `replica`, `state`, `store`.

pub(crate) mod crash_reporter;
pub(crate) mod credentials;
pub(crate) mod heartbeat;
pub(crate) mod master_list;
pub(crate) mod registration;
pub(crate) mod shutdown;
pub(crate) mod stamp_renewal;
pub(crate) mod volumes;
