//! Looks after the servers of a running cluster: disruption budgets, maintenance, upgrades, the cluster version, the
//! number of servers and the size of their disks.
//!
//! `nodes`, `objects` and `status` observe, `plan` decides, and `steps` acts.
//!
//! May use: `error`, `gfs`, `pods`, `quantity`, `release`, `sizing`, `topic`, `wanted`.

mod nodes;
mod objects;
mod plan;
mod status;
mod steps;
mod stop_checks;
mod tick;
pub(crate) mod wait;
pub(crate) mod without_leader;

pub(crate) use self::tick::Care;
