//! Backups of the masters' state. A CronJob of the chart makes them; here are the alarm about late ones, and the way
//! of a backup to master 0.
//!
//! May use: `error`, `topic`.

mod period;
mod transfer;

pub(crate) use period::BackupPeriod;
pub(crate) use transfer::{OfferArgs, fetch, offer};
