//! What the report of a chunkserver's disk means for new data.

use gfs_proto::pb::DiskReport;

/// Whether a disk works and is not being emptied. Only such a disk can be full.
pub fn is_in_service(disk: &DiskReport) -> bool {
    disk.failure.is_empty() && disk.health.as_ref().is_none_or(|health| !health.failing && !health.draining)
}

/// Whether a server has no disk in service. A server that has not listed its disks is assumed to have one.
pub fn none_is_in_service(disks: &[DiskReport]) -> bool {
    !disks.is_empty() && !disks.iter().any(is_in_service)
}

/// Like [`none_is_in_service`], but a failing disk counts: it gets new data if writes would otherwise be refused.
pub fn none_takes_data(disks: &[DiskReport]) -> bool {
    let takes_data = |disk: &DiskReport| {
        disk.failure.is_empty() && disk.health.as_ref().is_none_or(|health| !health.draining)
    };
    !disks.is_empty() && !disks.iter().any(takes_data)
}

pub fn hangs(disk: &DiskReport) -> bool {
    disk.health.as_ref().is_some_and(|health| health.hangs)
}
