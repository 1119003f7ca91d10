//! The data, servers and clients of earlier releases.

pub(crate) mod mixed_masters;
pub(crate) mod rolling;
pub(crate) mod stored_data;
