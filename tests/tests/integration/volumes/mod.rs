//! Metadata volumes: one tree over several groups of masters.

mod access;
mod buckets;
mod filling;
mod groups;
mod monitoring;
mod mounts;
mod operating;
mod sdk;
mod shell;
