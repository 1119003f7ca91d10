//! The settings of a server as lines for `gfs debug bundle`. The patterns name every field, so that a new setting does
//! not compile until somebody has decided whether it is a secret.

use gfs_chunkserver::ChunkserverConfig;
use gfs_master::{AccessConfig, MasterConfig};
use gfs_proto::access::InvitationSource;

/// A line `name = value` for each field of a struct, apart from those after `except`.
macro_rules! lines {
    ($value:expr, $type:ident { $($shown:ident),* } except { $($hidden:ident),* }) => {{
        let $type { $($shown,)* $($hidden: _,)* } = $value;
        vec![$(line(stringify!($shown), $shown)),*]
    }};
}

fn line(name: &str, value: impl std::fmt::Debug) -> String {
    format!("{name} = {value:?}")
}

pub(crate) fn describe_master(config: &MasterConfig, listen: &str) -> Vec<String> {
    let general = lines!(config, MasterConfig {
        data, advertise, start, volume, known_masters, shadow, chunk_bytes, replication, trash, audit_reads,
        call_log_bytes
    } except { release, access });
    let access = lines!(&config.access, AccessConfig { closed, invite_file } except { invitation });
    let invited = line("invited", describe_source(&config.access.invitation));
    [vec![line("listen", listen)], general, access, vec![invited]].concat()
}

pub(crate) fn describe_chunkserver(config: &ChunkserverConfig, listen: &str) -> Vec<String> {
    let general = lines!(config, ChunkserverConfig {
        data, advertise, masters, rack, buffer_bytes, add_disks, scrub_period, call_log_bytes
    } except { release, invitation, watcher });
    let invited = line("invited", describe_source(&config.invitation));
    [vec![line("listen", listen)], general, vec![invited]].concat()
}

/// Even the name of the file is left out: somebody may have written the invitation itself there.
fn describe_source(invitation: &InvitationSource) -> &'static str {
    match invitation {
        InvitationSource::None => "no",
        InvitationSource::File(_) => "by a file",
        InvitationSource::Given(_) | InvitationSource::Piped(_) => "by the standard input",
    }
}
