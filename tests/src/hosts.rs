//! Defines where the servers of a cluster run: all on this host, or each on a host of its own.

use std::fmt::Debug;
use std::process::{Child, Command};

use anyhow::{Context, Result};

use crate::ports::free_address;

/// Gives each server of a cluster its host.
pub trait Hosts: Debug + Send + Sync {
    /// A free `host:port` for the server of this name. Each name always gets the same host.
    ///
    /// # Errors
    /// No port is free, or the host can't be made.
    fn address(&self, name: &str) -> Result<String>;

    /// Starts a command on the host of the server `name`. The process is a child of this thread.
    ///
    /// # Errors
    /// The command can't start.
    fn spawn(&self, name: &str, command: &mut Command) -> Result<Child>;
}

/// Every server on this host, on a port of its own.
#[derive(Debug)]
pub struct Loopback;

impl Hosts for Loopback {
    fn address(&self, _name: &str) -> Result<String> {
        free_address()
    }

    fn spawn(&self, name: &str, command: &mut Command) -> Result<Child> {
        command.spawn().with_context(|| format!("can't start {name}"))
    }
}
