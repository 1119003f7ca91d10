//! The commands for locks: run a program under one, list them, and end a holder.
//!
//! May use: nothing beside it.

pub(super) mod command_guard;
pub(super) mod list_and_end;
pub(super) mod lock;
mod passed_signals;
mod process_tree;
