//! Fail points: named places where tests make a server crash, fail or pause.
//!
//! Most fail points are placed before or after a write to disk or an acknowledgement. In a build with the
//! feature `faults`, each one counts how often the code passes it, and can be armed:
//!
//! ```text
//! GFS_FAILPOINTS='store::log::before_sync=crash@3; grant::prepared=sleep(500)*1'
//! action := crash | error | sleep(MILLISECONDS), then @N: from the N-th pass on, then *N: at most N times
//! GFS_FAILPOINTS_FILE=path   a file with the same text, polled for changes; counts are written to path.PID
//! GFS_TUNED='checkpoint_every=200'   smaller values of constants, for short tests
//! GFS_BUG=move               a deliberate bug, which `make bugs` must find
//! GFS_CLOCK_FILE=path        a file with this process's clock error, polled for changes (`fault/clock.rs`)
//! ```
//! Without the feature, the compiler removes all fail points (docs/develop/decisions/0016).

use std::sync::LazyLock;
use std::time::Duration;

#[cfg(feature = "faults")]
mod clock;
#[cfg(not(feature = "faults"))]
mod disabled;
#[cfg(feature = "faults")]
mod enabled;
mod list;

#[cfg(feature = "faults")]
pub use clock::clock;
#[cfg(not(feature = "faults"))]
pub use disabled::{
    arm, arm_host, at, clear, clock, counts, reach, set_simulation_hooks, start, try_at, try_reach,
    tunable_value,
};
#[cfg(feature = "faults")]
pub use enabled::{
    arm, arm_host, at, clear, counts, reach, set_simulation_hooks, start, try_at, try_reach, tunable_value,
};
pub use list::{POINTS, Point};

/// Whether this build has fail points.
pub const BUILT: bool = cfg!(feature = "faults");

/// Whether this process has the deliberate bug with this name. Never without the feature `faults`.
#[inline]
pub fn has_bug(name: &str) -> bool {
    static BUG: LazyLock<String> = LazyLock::new(|| std::env::var("GFS_BUG").unwrap_or_default());
    BUILT && *BUG == name
}

/// How often a fail point was passed, and how often it triggered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Count {
    pub passed: u64,
    /// How often the fail point caused a crash, an error or a pause.
    pub struck: u64,
}

/// What fail points do in a simulation, which runs many hosts in one process. These functions must not contain
/// fail points themselves.
#[derive(Clone, Copy, Debug)]
pub struct SimulationHooks {
    /// The host whose code is being executed; 0 if there is none.
    pub host: fn() -> u64,
    /// Crashes the current host at this fail point. An async task never continues. A thread can't be stopped,
    /// so the simulation must discard everything that the thread does after the crash.
    pub crash: fn(&'static str),
    /// Lets simulated time pass where a thread would block.
    pub pause: fn(Duration),
}
