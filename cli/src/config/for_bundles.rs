//! The settings of a server as lines for `gfs debug bundle`. The patterns name every field, so that a new setting does
//! not compile until somebody has decided whether it is a secret.

use gfs_chunkserver::ChunkserverConfig;
use gfs_master::{AccessConfig, MasterConfig};
use gfs_proto::access::InvitationSource;

/// A line `name = value` for each variable.
macro_rules! lines {
    ($($name:ident),*) => { vec![$(format!("{} = {:?}", stringify!($name), $name)),*] };
}

pub(crate) fn describe_master(config: &MasterConfig, listen: &str) -> Vec<String> {
    let MasterConfig {
        data,
        advertise,
        start,
        volume,
        known_masters,
        shadow,
        chunk_bytes,
        replication,
        trash,
        release: _,
        access,
        audit_reads,
        call_log_bytes,
    } = config;
    let AccessConfig { closed, invitation, invite_file } = access;
    let invited = describe_source(invitation);
    lines![
        data,
        listen,
        advertise,
        start,
        volume,
        known_masters,
        shadow,
        chunk_bytes,
        replication,
        trash,
        closed,
        invited,
        invite_file,
        audit_reads,
        call_log_bytes
    ]
}

pub(crate) fn describe_chunkserver(config: &ChunkserverConfig, listen: &str) -> Vec<String> {
    let ChunkserverConfig {
        data,
        advertise,
        masters,
        rack,
        buffer_bytes,
        add_disks,
        scrub_period,
        call_log_bytes,
        release: _,
        invitation,
        watcher: _,
    } = config;
    let invited = describe_source(invitation);
    lines![
        data,
        listen,
        advertise,
        masters,
        rack,
        buffer_bytes,
        add_disks,
        scrub_period,
        call_log_bytes,
        invited
    ]
}

/// Even the name of the file is left out: somebody may have written the invitation itself there.
fn describe_source(invitation: &InvitationSource) -> &'static str {
    match invitation {
        InvitationSource::None => "no",
        InvitationSource::File(_) => "by a file",
        InvitationSource::Given(_) | InvitationSource::Piped(_) => "by the standard input",
    }
}
