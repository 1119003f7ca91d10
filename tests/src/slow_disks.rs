//! Disks of real servers that are slow for a while (`slow_disk.c`).

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cluster::Cluster;

impl Cluster {
    /// Lets [`Self::slow_disk_flag`] slow down the servers, from their next start on. Needs `cc`.
    ///
    /// # Errors
    /// The library can't be compiled.
    pub fn allow_slow_disks(&mut self) -> Result<()> {
        let flags = self.directory().display().to_string();
        let (source, library) = (format!("{flags}/slow_disk.c"), format!("{flags}/slow_disk.so"));
        std::fs::write(&source, include_str!("slow_disk.c"))?;
        let compiled =
            Command::new("cc").args(["-shared", "-fPIC", "-o", &library, &source, "-ldl"]).output();
        let compiled = compiled.context("can't run cc")?;
        ensure!(compiled.status.success(), "cc: {}", String::from_utf8_lossy(&compiled.stderr));
        self.set_variables(&[("LD_PRELOAD", &library), ("GFS_SLOW_DISKS", &flags)]);
        Ok(())
    }

    /// The disk of a running server is slow while this file exists. It stalls while one with the extension `stalled` exists.
    pub fn slow_disk_flag(&self, name: &str) -> Option<PathBuf> {
        Some(self.directory().join(self.process_id(name)?.to_string()))
    }
}
