//! This process and the machine around it: signals, limits, logs, metrics, and secrets that are typed at the
//! terminal.
//!
//! May use: `args`, `exit`, `output`.

pub(crate) mod exit_with_parent;
pub(crate) mod logging;
pub(crate) mod memory;
mod metric_help;
pub(crate) mod open_file_limit;
mod process_metrics;
pub(crate) mod runtime;
pub(crate) mod secret_input;
pub(crate) mod shared_directory;
pub(crate) mod stop_signal;
pub(crate) mod syslog;
pub(crate) mod telemetry;
