//! Volumes: one tree over several groups of masters.

mod groups;
