//! Which calls a group takes. A volume leaves access and shared settings to the root group, and serves only while it has
//! a recent update. A root group with volumes refuses callers that would take its answer for the whole cluster's.

use axum::http::HeaderMap;
use gfs_proto::leader::CLUSTER_KEY;
use gfs_proto::method::{Groups, Method};
use gfs_proto::path::FilePath;
use gfs_proto::{Error, Result};
use gfs_state::lookup::read;
use gfs_state::lookup::volumes::volume_list;
use gfs_state::schema::volumes::OwnVolume;

use super::serving_time;
use crate::service::context::Context;
use crate::service::messages::convert::volumes_serial_in;

pub(crate) fn admit_call(context: &Context, method: Method, metadata: &HeaderMap) -> Result<()> {
    let groups = method.classes().groups;
    if groups == Groups::Always {
        return Ok(());
    }
    let Some(own) = context.own_volume()? else {
        if !matches!(groups, Groups::All | Groups::RootForAll) {
            return Ok(());
        }
        return check_knows_volumes(context, volumes_serial_in(metadata));
    };
    // Guard volume_taken_for_cluster: only the root group's list tells a caller this cluster id.
    if matches!(groups, Groups::Root | Groups::RootForAll) || !metadata.contains_key(CLUSTER_KEY) {
        return Err(own.wrong_group_error());
    }
    if groups == Groups::Discovery {
        return Ok(());
    }
    check_may_serve(context, &own)
}

/// Guard group_taken_for_whole: refuses a caller whose list, with this serial, may lack a volume.
pub(crate) fn check_knows_volumes(context: &Context, serial: u64) -> Result<()> {
    let list = volume_list(&context.view())?;
    let lacks_one = serial < list.serial && list.in_tree().next().is_some();
    if lacks_one { Err(Error::HasVolumes {}) } else { Ok(()) }
}

/// Refuses to list the root group's trash inside a volume, and above one for a caller that would not ask there, too.
pub(crate) fn check_trash_is_here(context: &Context, below: &FilePath, serial: u64) -> Result<()> {
    let list = volume_list(&context.view())?;
    if list.in_tree().any(|row| below.is_within(&row.path)) {
        let path = below.to_string();
        return Err(Error::Elsewhere { asked_base: Default::default(), asked_path: path.clone(), path });
    }
    if list.in_tree().any(|row| row.path.is_within(below)) {
        check_knows_volumes(context, serial)
    } else {
        Ok(())
    }
}

/// False on a volume without a recent update.
pub(crate) fn may_serve(context: &Context) -> bool {
    context.own_volume().is_ok_and(|own| own.is_none_or(|own| has_recent_update(context, &own)))
}

/// Guard serves_without_update: a volume that is cut off, restarted or restored may have users who were removed.
pub(super) fn has_recent_update(context: &Context, own: &OwnVolume) -> bool {
    let now = context.wall();
    // A date in the future counts, too: the clocks may have been set back since.
    let age = now.since(own.updated_at).max(own.updated_at.since(now));
    age < serving_time()
        && context.node.ids_are_safe()
        && read::first_id_after_skip(&context.view()) == Ok(own.first_id_at_update)
}

fn check_may_serve(context: &Context, own: &OwnVolume) -> Result<()> {
    if has_recent_update(context, own) {
        return Ok(());
    }
    // The state of the leader may be newer.
    context.require_leadership()?;
    let why = "the root group (the cluster's main masters) has not reached this volume's masters recently, so the volume has stopped serving requests: see `gfs cluster status`";
    Err(Error::VolumeUnavailable { volume: own.path.to_string(), why: why.to_owned() })
}
