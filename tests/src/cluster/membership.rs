//! Adds and retires servers, and empties, swaps or copies their data directories.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{Cluster, Role};

/// The file in a chunkserver's directory that names its server and cluster.
const IDENTITY: &str = "identity";

/// Replaces a directory by a copy of another one.
fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    let output = Command::new("cp").arg("-a").args([from, to]).output().context("can't run cp")?;
    ensure!(output.status.success(), "cp: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

impl Cluster {
    /// Starts one more server, which joins the cluster; returns its name.
    ///
    /// # Errors
    /// No address, no disk, or the server can't start.
    pub fn join(&mut self, role: Role) -> Result<String> {
        let name = self.prepare_server(role)?;
        self.restart(&name)?;
        Ok(name)
    }

    /// Adds one more server without starting it; returns its name.
    ///
    /// # Errors
    /// No address or no disk.
    pub fn prepare_server(&mut self, role: Role) -> Result<String> {
        let known = self.servers.keys().chain(self.retired.keys());
        let numbers =
            known.filter_map(|name| name.strip_prefix(role.prefix())?.strip_prefix('-')?.parse().ok());
        let index: usize = numbers.max().unwrap_or(0);
        let name = role.name(index);
        let masters = self.masters();
        let address = self.hosts.address(&name)?;
        match role {
            Role::Master | Role::Shadow => self.add_master(role, index, address, &masters)?,
            Role::Chunkserver => self.add_chunkserver(name.clone(), address, &masters)?,
        }
        Ok(name)
    }

    /// Copies the data directory of a stopped server, as an operator would; returns the copy. Replaces an
    /// earlier copy of the same name.
    ///
    /// # Errors
    /// The server is running, or `cp` fails.
    pub fn copy_data(&self, name: &str, copy: &str) -> Result<PathBuf> {
        ensure!(self.process_id(name).is_none(), "{name} is running");
        let copy = self.directory().join(format!("{copy}-of-{name}"));
        copy_directory(&self.data_of(name), &copy)?;
        Ok(copy)
    }

    /// Replaces the data directory of a stopped server by a copy of the directory `copy`.
    ///
    /// # Errors
    /// The server is running, or `cp` fails.
    pub fn restore_data(&mut self, name: &str, copy: &Path) -> Result<()> {
        ensure!(self.process_id(name).is_none(), "{name} is running");
        copy_directory(copy, &self.data_of(name))
    }

    /// Sets a flag of a server for its next start, as an operator does. `value` is `None` for a flag without
    /// a value.
    ///
    /// # Errors
    /// There is no such server.
    pub fn set_flag(&mut self, name: &str, flag: &str, value: Option<&str>) -> Result<()> {
        self.server(name)?.set_flag(flag, value.map(OsString::from));
        Ok(())
    }

    /// Sets variables for all servers, from their next start on, and for the masters of later volumes.
    pub fn set_variables(&mut self, variables: &[(&str, &str)]) {
        self.variables.extend(env_command(variables));
        self.servers.values_mut().for_each(|server| server.wrap(env_command(variables)));
    }

    /// From their next start on, the servers don't inherit that this process ignores SIGHUP, as it does under `nohup`.
    pub fn restore_hangup_signal(&mut self) {
        for server in self.servers.values_mut() {
            server.wrap(vec!["env".into(), "--default-signal=HUP".into()]);
        }
    }

    /// Sets variables for one server, from its next start on.
    ///
    /// # Errors
    /// There is no such server.
    pub fn set_variables_of(&mut self, name: &str, variables: &[(&str, &str)]) -> Result<()> {
        self.server(name)?.wrap(env_command(variables));
        Ok(())
    }

    /// Gives a server a new address for its next start.
    ///
    /// # Errors
    /// There is no such server, or no free address.
    pub fn move_server(&mut self, name: &str) -> Result<()> {
        let address = self.hosts.address(name)?;
        self.set_flag(name, "--listen", Some(&address))?;
        self.server(name)?.address = address;
        Ok(())
    }

    /// Kills a server for good.
    ///
    /// # Errors
    /// There is no such server.
    pub fn retire(&mut self, name: &str) -> Result<()> {
        self.kill(name)?;
        let server = self.servers.remove(name).with_context(|| format!("no server {name}"))?;
        self.retired.insert(name.to_owned(), server);
        Ok(())
    }

    /// Empties the data directory of a stopped server; `identity_stays` keeps its identity file.
    ///
    /// # Errors
    /// The server is running, or an I/O error.
    pub fn empty_data(&mut self, name: &str, identity_stays: bool) -> Result<()> {
        ensure!(self.process_id(name).is_none(), "{name} is running");
        let directory = self.data_of(name);
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if identity_stays && entry.file_name() == IDENTITY {
                continue;
            }
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Swaps the data directories of two stopped servers, or their disks if they have their own.
    ///
    /// # Errors
    /// One of the servers is running, or an I/O error.
    pub fn swap_data(&mut self, one: &str, other: &str) -> Result<()> {
        for name in [one, other] {
            ensure!(self.process_id(name).is_none(), "{name} is running");
        }
        if let Some(disks) = &mut self.disks {
            return disks.swap(one, other);
        }
        let first = self.data_of(one);
        let second = self.data_of(other);
        let aside = self.directory().join("aside");
        fs::rename(&first, &aside)?;
        fs::rename(&second, &first)?;
        Ok(fs::rename(&aside, &second)?)
    }
}

fn env_command(variables: &[(&str, &str)]) -> Vec<OsString> {
    let words = variables.iter().map(|(name, value)| OsString::from(format!("{name}={value}")));
    std::iter::once("env".into()).chain(words).collect()
}
