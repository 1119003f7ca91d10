//! Volumes: one tree over several groups of masters.

mod access;
mod buckets;
mod filling;
mod groups;
mod mounts;
mod operating;
mod sdk;
mod seeing;
mod shell;
