//! Volumes: one tree over several groups of masters.

mod access;
mod buckets;
mod filling;
mod groups;
mod mounts;
mod sdk;
mod operating;
mod seeing;
mod shell;
