//! The harness for integration tests. It starts a cluster of real `gfs` processes and injects faults.

mod binary;
mod cluster;
mod coded_files;
mod disks;
mod failing_disks;
mod frozen_clients;
mod hosts;
mod leftovers;
mod linked_files;
mod local_trees;
mod master_states;
mod mounted;
mod needs;
mod ports;
mod process;
mod release;
pub mod s3;
mod slow_disks;
mod two_mounts;
mod wait;

pub use binary::{gfs_binary, gfs_has_faults, program, programs_folder};
pub use cluster::{Cluster, LoneMaster, LoneMasters, ROOT_GROUP, Role, Shape};
pub use coded_files::{explain_chunks, is_fully_coded, set_code, wait_until_coded};
pub use disks::Disks;
pub use failing_disks::{DiskFault, DiskOperation, FailingDisks};
pub use gfs_prerequisites::{Prerequisite, require, skip, test_name};
pub use hosts::{Hosts, Loopback};
pub use leftovers::{name_of_this_process, remove_leftovers};
pub use linked_files::Stage;
pub use local_trees::{Digest, Tree, digest_of, digest_of_file, write_noise};
pub use master_states::{ALARM_LINE, check_no_alarm, compare_states, count_rows};
pub use mounted::Mounted;
pub use needs::{Need, faketime_library};
pub use ports::{PortReservation, free_address, free_ports};
pub use process::{End, KillOnDrop};
#[allow(deprecated, reason = "it keeps its public path")]
pub use release::unpack_old_clusters;
pub use release::{OldProgram, Release, StoredClusters, unpack_old_data, workspace};
pub use two_mounts::TwoMounts;
pub use wait::{TIMEOUT, eventually, output_within};
