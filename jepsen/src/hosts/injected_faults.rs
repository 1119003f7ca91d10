//! Faults inside the servers. Servers built with the feature `faults` (decision 0016) poll files that say
//! which fail points are armed and how wrong their clock is.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;

use anyhow::Result;
use gfs_tests::{Hosts, name_of_this_process, remove_leftovers};

/// Prefix of the directories with the files that control faults inside the servers.
const PREFIX: &str = "gfs-faults-";

/// How wrong a server's clocks are.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Skew {
    /// Offset of the wall clock.
    pub(crate) wall_ms: i64,
    /// How much faster than real time the wall clock and the monotonic clock run, in parts per million.
    pub(crate) rate_ppm: i64,
}

/// The files that control the faults in the servers of one cluster. They are deleted on drop.
#[derive(Debug)]
pub(crate) struct Inside {
    directory: tempfile::TempDir,
    /// How wrong the clocks of each server are.
    skews: BTreeMap<String, Skew>,
}

/// Starts servers, and gives them the paths of their fault files in environment variables.
#[derive(Debug)]
struct HostsWithFaults {
    hosts: Arc<dyn Hosts>,
    directory: PathBuf,
    tuned: &'static str,
}

impl Hosts for HostsWithFaults {
    fn address(&self, name: &str) -> Result<String> {
        self.hosts.address(name)
    }
    fn spawn(&self, name: &str, command: &mut Command) -> Result<Child> {
        command
            .env("GFS_FAILPOINTS_FILE", self.directory.join(name))
            .env("GFS_CLOCK_FILE", clock_file(&self.directory, name))
            .env("GFS_TUNED", self.tuned);
        self.hosts.spawn(name, command)
    }
}

fn clock_file(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}.clock"))
}

impl Inside {
    pub(crate) fn new() -> Result<Self> {
        remove_leftovers(&std::env::temp_dir(), PREFIX)?;
        let directory = tempfile::Builder::new().prefix(&name_of_this_process(PREFIX)).tempdir()?;
        Ok(Self { directory, skews: BTreeMap::new() })
    }

    /// The directory of the fault files. Servers also write there how often their fail points were passed.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Wraps hosts so that their servers read the fault files. The servers run with the constants in `tuned`
    /// instead of the usual ones.
    pub(crate) fn hosts(&self, hosts: Arc<dyn Hosts>, tuned: &'static str) -> Arc<dyn Hosts> {
        Arc::new(HostsWithFaults { hosts, directory: self.directory().to_owned(), tuned })
    }

    /// Arms a server's fail points; an empty text disarms all.
    pub(crate) fn arm(&self, name: &str, text: &str) -> Result<()> {
        write(&self.directory().join(name), text)
    }

    /// How wrong a server's clocks are.
    pub(crate) fn skew(&self, name: &str) -> Skew {
        self.skews.get(name).copied().unwrap_or_default()
    }

    /// Sets how wrong a server's clocks are.
    pub(crate) fn set_clock(&mut self, name: &str, skew: Skew) -> Result<()> {
        self.skews.insert(name.to_owned(), skew);
        let Skew { wall_ms, rate_ppm } = skew;
        write(&clock_file(self.directory(), name), &format!("wall_ms={wall_ms} rate_ppm={rate_ppm}"))
    }
}

/// Writes the file under another name and renames it, so that a server never reads half a line.
fn write(path: &Path, text: &str) -> Result<()> {
    let aside = path.with_extension("aside");
    std::fs::write(&aside, text)?;
    Ok(std::fs::rename(aside, path)?)
}
