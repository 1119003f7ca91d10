//! The functions of builds with fail points (feature `faults`).

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use gfs_types::{Error, Result};
use parking_lot::Mutex;

use super::{Count, POINTS, SimulationHooks};

const LOG_TARGET: &str = "gfs_proto::fault::enabled";

/// Interval at which the files with settings are read.
pub(super) const POLL: Duration = Duration::from_millis(20);
/// Longest pause of the action `sleep`. A longer one is refused as a likely typo.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// What a fail point does when it triggers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Action {
    Crash,
    Error,
    Sleep(Duration),
}

/// An armed fail point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ArmedPoint {
    action: Action,
    /// How often the fail point is passed before it triggers.
    passes_to_skip: u64,
    /// How often the fail point can still trigger.
    triggers_left: u64,
}

/// The host number under which fail points are armed when this process is not a simulation.
const PROCESS: u64 = 0;

#[derive(Default)]
struct Registry {
    /// Armed fail points by name and host.
    armed: BTreeMap<(&'static str, u64), ArmedPoint>,
    /// Counts of all hosts together.
    counts: BTreeMap<&'static str, Count>,
    simulated: Option<SimulationHooks>,
    /// Path of the file to which the counts are written.
    counts_path: Option<PathBuf>,
}

/// One registry for the whole process is enough, because a process runs only one simulation. The lock is held briefly.
static REGISTRY: Mutex<Registry> = Mutex::new(Registry {
    armed: BTreeMap::new(),
    counts: BTreeMap::new(),
    simulated: None,
    counts_path: None,
});

/// Values of `GFS_TUNED`.
static TUNED: LazyLock<BTreeMap<String, u64>> = LazyLock::new(|| {
    let text = std::env::var("GFS_TUNED").unwrap_or_default();
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    pairs.filter_map(|(name, value)| Some((name.trim().to_owned(), value.trim().parse().ok()?))).collect()
});

/// Counts that the code has reached this fail point, and returns the action to take now, if any.
fn count_pass_and_get_action(point: &'static str) -> Option<Action> {
    let mut registry = REGISTRY.lock();
    let Registry { armed, counts, simulated, .. } = &mut *registry;
    let count = counts.entry(point).or_default();
    count.passed += 1;
    if armed.is_empty() {
        return None;
    }
    let host = simulated.map_or(PROCESS, |simulated| (simulated.host)());
    let armed = armed.get_mut(&(point, host))?;
    if armed.passes_to_skip > 0 {
        armed.passes_to_skip -= 1;
        return None;
    }
    armed.triggers_left = armed.triggers_left.checked_sub(1)?;
    count.struck += 1;
    Some(armed.action)
}

/// Kills the process, or crashes the simulated host.
fn crash(point: &'static str) {
    tracing::warn!(target: LOG_TARGET, point, "fail point: crash");
    let simulated = REGISTRY.lock().simulated;
    if let Some(simulated) = simulated {
        return (simulated.crash)(point);
    }
    write_counts();
    let killed = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    tracing::error!(target: LOG_TARGET, ?killed, "the process could not kill itself");
    // No code after this point may run.
    loop {
        std::thread::park();
    }
}

/// Blocks the thread. In a simulation, lets simulated time pass instead.
fn pause(time: Duration) {
    let simulated = REGISTRY.lock().simulated;
    match simulated {
        Some(simulated) => (simulated.pause)(time),
        None => std::thread::sleep(time),
    }
}

/// Passes a fail point in blocking code that can't return an error.
pub fn at(point: &'static str) {
    match count_pass_and_get_action(point) {
        None | Some(Action::Error) => {}
        Some(Action::Crash) => crash(point),
        Some(Action::Sleep(time)) => pause(time),
    }
}

/// Passes a fail point in blocking code. Async code uses [`try_reach`].
pub fn try_at(point: &'static str) -> io::Result<()> {
    let failed = || Err(io::Error::other(format!("test fault injected at fail point {point}")));
    match count_pass_and_get_action(point) {
        None => Ok(()),
        Some(Action::Crash) => {
            crash(point);
            failed()
        }
        Some(Action::Error) => {
            // Write the counts now: a server that fails at its start may end before the next regular write.
            write_counts();
            failed()
        }
        Some(Action::Sleep(time)) => {
            pause(time);
            Ok(())
        }
    }
}

/// Passes a fail point in async code that can't return an error.
pub async fn reach(point: &'static str) {
    match count_pass_and_get_action(point) {
        None | Some(Action::Error) => {}
        Some(Action::Crash) => {
            crash(point);
            std::future::pending().await
        }
        Some(Action::Sleep(time)) => tokio::time::sleep(time).await,
    }
}

/// Passes a fail point in async code. Blocking code uses [`try_at`]. The action `error` gives [`Error::Unavailable`].
pub async fn try_reach(point: &'static str) -> Result<()> {
    match count_pass_and_get_action(point) {
        None => Ok(()),
        Some(Action::Error) => {
            write_counts();
            Err(Error::unavailable(format!("test fault injected at fail point {point}")))
        }
        Some(Action::Crash) => {
            crash(point);
            std::future::pending().await
        }
        Some(Action::Sleep(time)) => {
            tokio::time::sleep(time).await;
            Ok(())
        }
    }
}

/// The value of a constant. `GFS_TUNED` can replace this value.
pub fn tunable_value(name: &'static str, value: u64) -> u64 {
    TUNED.get(name).copied().unwrap_or(value)
}

/// Reads the settings from environment variables, and polls the files that they name. Call once at process start.
pub fn start() -> Result<()> {
    if let Some(path) = std::env::var_os("GFS_CLOCK_FILE") {
        super::clock::start(Path::new(&path))?;
    }
    arm(&std::env::var("GFS_FAILPOINTS").unwrap_or_default())?;
    let Some(path) = std::env::var_os("GFS_FAILPOINTS_FILE").map(PathBuf::from) else { return Ok(()) };
    let mut counts_path = path.clone().into_os_string();
    counts_path.push(format!(".{}", std::process::id()));
    REGISTRY.lock().counts_path = Some(counts_path.into());
    apply_file_on_change("fail-points", POLL, &path, arm)?;
    std::thread::Builder::new()
        .name("fail-points-counts".into())
        .spawn(move || {
            loop {
                std::thread::sleep(POLL);
                write_counts();
            }
        })
        .map(drop)
        .map_err(Error::internal)
}

/// Calls `apply` with the content of a file now and after each change. Returns the error of the first call;
/// later errors are only logged. The thread runs until the process ends.
pub(super) fn apply_file_on_change(
    thread: &'static str,
    every: Duration,
    path: &Path,
    apply: impl Fn(&str) -> Result<()> + Send + 'static,
) -> Result<()> {
    let path = path.to_owned();
    let read = move || std::fs::read_to_string(&path).ok();
    let mut known = read().unwrap_or_default();
    if !known.is_empty() {
        apply(&known)?;
    }
    let follow = move || {
        loop {
            std::thread::sleep(every);
            let Some(text) = read().filter(|text| *text != known) else { continue };
            if let Err(error) = apply(&text) {
                tracing::error!(target: LOG_TARGET, %error, thread, "ignoring invalid settings");
            }
            known = text;
        }
    };
    std::thread::Builder::new().name(thread.into()).spawn(follow).map(drop).map_err(Error::internal)
}

/// Writes the counts to their file atomically.
fn write_counts() {
    let Some(path) = REGISTRY.lock().counts_path.clone() else { return };
    let lines: String = counts()
        .into_iter()
        .map(|(point, Count { passed, struck })| format!("{point} {passed} {struck}\n"))
        .collect();
    let aside = path.with_extension("new");
    if std::fs::write(&aside, lines).and_then(|()| std::fs::rename(&aside, &path)).is_err() {
        tracing::trace!(target: LOG_TARGET, "could not write the counts of fail points");
    }
}

/// Arms the fail points in a text, and disarms all others. An invalid text changes nothing.
pub fn arm(text: &str) -> Result<()> {
    let armed = parse(text)?;
    REGISTRY.lock().armed = armed.into_iter().map(|(point, armed)| ((point, PROCESS), armed)).collect();
    Ok(())
}

/// Arms fail points of one simulated host, and leaves all others as they are. An invalid text changes nothing.
pub fn arm_host(host: u64, text: &str) -> Result<()> {
    let armed = parse(text)?;
    REGISTRY.lock().armed.extend(armed.into_iter().map(|(point, armed)| ((point, host), armed)));
    Ok(())
}

fn parse(text: &str) -> Result<BTreeMap<&'static str, ArmedPoint>> {
    let mut armed = BTreeMap::new();
    for part in text.split([';', '\n']).map(str::trim).filter(|part| !part.is_empty()) {
        let bad = || Error::bad_argument(format!("invalid fail point {part:?}"));
        let (name, what) = part.split_once('=').ok_or_else(bad)?;
        let point = POINTS.iter().find(|point| point.name == name.trim()).ok_or_else(bad)?;
        armed.insert(point.name, parse_action(what.trim()).ok_or_else(bad)?);
    }
    Ok(armed)
}

/// Parses an action such as `crash@3*1`: crash from the third pass on, at most once.
fn parse_action(text: &str) -> Option<ArmedPoint> {
    let (text, triggers_left) = match text.split_once('*') {
        Some((rest, count)) => (rest, count.parse().ok()?),
        None => (text, u64::MAX),
    };
    let (text, passes_to_skip) = match text.split_once('@') {
        Some((rest, count)) => (rest, count.parse::<u64>().ok()?.checked_sub(1)?),
        None => (text, 0),
    };
    let action = match text {
        "crash" => Action::Crash,
        "error" => Action::Error,
        other => {
            let millis = other.strip_prefix("sleep(")?.strip_suffix(')')?.parse().ok()?;
            Action::Sleep(Some(Duration::from_millis(millis)).filter(|time| *time <= SLEEP_MAX)?)
        }
    };
    Some(ArmedPoint { action, passes_to_skip, triggers_left })
}

/// Disarms all fail points and forgets their counts.
pub fn clear() {
    let mut registry = REGISTRY.lock();
    registry.armed = BTreeMap::new();
    registry.counts = BTreeMap::new();
}

/// Counts of each fail point that was passed.
pub fn counts() -> BTreeMap<&'static str, Count> {
    REGISTRY.lock().counts.clone()
}

/// Declares that this process simulates many hosts, each with its own fail points ([`arm_host`]).
pub fn set_simulation_hooks(simulated: SimulationHooks) {
    REGISTRY.lock().simulated = Some(simulated);
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    fn armed(action: Action, passes_to_skip: u64, triggers_left: u64) -> Option<ArmedPoint> {
        Some(ArmedPoint { action, passes_to_skip, triggers_left })
    }

    #[test]
    fn fail_point_actions_are_parsed_or_refused() {
        assert_eq!(parse_action("crash"), armed(Action::Crash, 0, u64::MAX));
        assert_eq!(parse_action("error@3*2"), armed(Action::Error, 2, 2));
        let pause = Action::Sleep(Duration::from_millis(300));
        assert_eq!(parse_action("sleep(300)*1"), armed(pause, 0, 1));
        for bad in ["", "crush", "sleep", "sleep(x)", "sleep(60001)", "crash@0", "crash*", "error@"] {
            assert_eq!(parse_action(bad), None, "{bad:?}");
        }
        assert!(parse("no::such::point=crash").is_err());
        assert_eq!(parse("store::log::before_sync=crash;\n grant::prepared=error*1 ;").unwrap().len(), 2);
    }

    /// Tests hold this lock while they use fail points, because the registry is global.
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

    #[tokio::test(start_paused = true)]
    async fn armed_fail_point_triggers_and_is_counted() {
        let _turn = TURN.lock().await;
        let point = "client::request_sent";
        arm("client::request_sent=error@2*1").unwrap();
        let mut failed = Vec::new();
        for _ in 0..4 {
            failed.push(try_reach(point).await.is_err());
        }
        assert_eq!(failed, [false, true, false, false]);
        assert_eq!(counts()[point], Count { passed: 4, struck: 1 });
        arm("client::request_sent=sleep(500)").unwrap();
        let before = tokio::time::Instant::now();
        reach(point).await;
        assert_eq!(before.elapsed().as_millis(), 500);
        clear();
        assert!(try_reach(point).await.is_ok());
        assert_eq!(counts()[point].passed, 1);
    }

    /// The simulated host whose code is being executed.
    static HOST: AtomicU64 = AtomicU64::new(PROCESS);
    static PAUSED_MS: AtomicU64 = AtomicU64::new(0);
    static CRASHED: Mutex<Vec<(u64, &str)>> = Mutex::new(Vec::new());

    #[test]
    fn simulated_hosts_have_their_own_fail_points() {
        let _turn = TURN.blocking_lock();
        let point = "store::log::before_sync";
        let as_host = |host| {
            HOST.store(host, Ordering::Relaxed);
            try_at(point).is_err()
        };
        set_simulation_hooks(SimulationHooks {
            host: || HOST.load(Ordering::Relaxed),
            crash: |point| CRASHED.lock().push((HOST.load(Ordering::Relaxed), point)),
            pause: |time| {
                PAUSED_MS.fetch_add(u64::try_from(time.as_millis()).unwrap(), Ordering::Relaxed);
            },
        });
        arm_host(7, "store::log::before_sync=error@2*1").unwrap();
        arm_host(8, "store::log::before_sync=crash*1").unwrap();
        // This call adds to the fail points that are armed on host 7.
        arm_host(7, "store::file::synced=sleep(30000)*1").unwrap();
        assert!(arm_host(7, "store::file::synced=nonsense").is_err());
        assert_eq!([7, 9, 8, 7, 7, 8].map(as_host), [false, false, true, true, false, false]);
        assert_eq!(*CRASHED.lock(), [(8, point)]);
        for host in [8, 7, 7] {
            HOST.store(host, Ordering::Relaxed);
            at("store::file::synced");
        }
        assert_eq!(PAUSED_MS.load(Ordering::Relaxed), 30_000);
        clear();
        REGISTRY.lock().simulated = None;
    }
}
