//! The harness for whole-system tests ("stories"). It starts a cluster of real `gfs` processes and injects
//! faults.

#![allow(deprecated, reason = "these tests show that the older calls of the SDK still work")]

mod binary;
mod cluster;
mod disks;
mod hosts;
mod leftovers;
mod linked_files;
mod local_trees;
mod master_states;
mod mounted;
mod needs;
mod process;
mod release;
mod two_mounts;
mod wait;

pub use binary::{gfs_binary, gfs_has_faults, program};
pub use cluster::{Cluster, LoneMaster, LoneMasters, ROOT_GROUP, Role, Shape};
pub use disks::Disks;
pub use gfs_prerequisites::{Prerequisite, require, skip, test_name};
pub use hosts::{Hosts, Loopback};
pub use leftovers::{name_of_this_process, remove_leftovers};
pub use linked_files::Stage;
pub use local_trees::{Digest, Tree, digest_of, digest_of_file, write_noise};
pub use master_states::{ALARM_LINE, check_no_alarm, compare_states};
pub use mounted::Mounted;
pub use needs::Need;
pub use process::End;
pub use release::{OldProgram, unpack_old_clusters, unpack_old_data, workspace};
pub use two_mounts::TwoMounts;
pub use wait::eventually;
