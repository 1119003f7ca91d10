//! Stubs for builds without fail points: they are empty, and the compiler removes them.

use std::collections::BTreeMap;
use std::future::{Ready, ready};
use std::io;
use std::sync::Arc;

use gfs_types::Result;
use gfs_types::time::{Clock, SystemClock};

use super::{Count, SimulationHooks};

/// Passes a fail point in blocking code that can't return an error.
#[inline(always)]
pub const fn at(_point: &'static str) {}

/// Passes a fail point in blocking code. Async code uses [`try_reach`].
#[inline(always)]
pub const fn try_at(_point: &'static str) -> io::Result<()> {
    Ok(())
}

/// Passes a fail point in async code that can't return an error.
#[inline(always)]
pub fn reach(_point: &'static str) -> Ready<()> {
    ready(())
}

/// Passes a fail point in async code. Blocking code uses [`try_at`].
#[inline(always)]
pub fn try_reach(_point: &'static str) -> Ready<Result<()>> {
    ready(Ok(()))
}

/// Returns `value`. In builds with fail points, a test can replace the value by a smaller one.
#[inline(always)]
pub const fn tunable_value(_name: &'static str, value: u64) -> u64 {
    value
}

/// Does nothing. In other builds it reads the settings of fail points from the environment.
#[inline(always)]
pub const fn start() -> Result<()> {
    Ok(())
}

/// The clock of this machine.
pub fn clock() -> Arc<dyn Clock> {
    Arc::new(SystemClock::new())
}

/// Arms fail points.
pub fn arm(_text: &str) -> Result<()> {
    Err(gfs_types::Error::bad_argument("this build has no fail points: build with `--features faults`"))
}

/// Arms fail points of one simulated host.
pub fn arm_host(_host: u64, text: &str) -> Result<()> {
    arm(text)
}

/// Disarms all fail points.
pub const fn clear() {}

/// Counts of each fail point that was passed.
pub const fn counts() -> BTreeMap<&'static str, Count> {
    BTreeMap::new()
}

/// Declares that this process simulates many hosts.
pub const fn set_simulation_hooks(_simulated: SimulationHooks) {}
