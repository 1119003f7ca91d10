//! The command line.

pub(crate) mod attributes;
pub(crate) mod bad_input;
pub(crate) mod copy_rules;
pub(crate) mod file_commands;
pub(crate) mod like_unix_tools;
pub(crate) mod master_names;
pub(crate) mod output;
pub(crate) mod standby;
pub(crate) mod sync;
