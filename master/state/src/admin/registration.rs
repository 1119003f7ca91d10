//! Creates the cluster, and registers its chunkservers and masters. Ids are never reused. A server is
//! identified by the uuid of its data directory, and keeps its id when its address changes.

use gfs_proto::id::{ChunkHandle, EntryId, MasterId, ServerId, Uuid};
use gfs_proto::size::{ADDRESS_BYTES_MAX, RACK_BYTES_MAX, REPLICATION_MAX};
use gfs_proto::time::UnixMs;

use crate::change::Change;
use crate::id_skip;
use crate::lookup::read;
use crate::namespace::entries;
use crate::schema::format::{Counters, Master, Server, ServerDirectories, ServerPlans, Settings, system};
use crate::schema::reply::{Applied, Limit, Rejected};
use crate::schema::table::Table;

/// Maximum number of chunkservers ever registered, so that a list of all of them stays short.
const SERVERS_MAX: u64 = 100_000;

pub(crate) fn bootstrap(
    change: &mut Change<'_>,
    settings: &Settings,
    first: &Master,
) -> Result<Applied, Rejected> {
    match read::settings(change.view()) {
        Ok(found) if found.cluster == settings.cluster => return Ok(Applied::Done {}),
        Ok(found) => return Err(Rejected::AlreadyBootstrapped { cluster: found.cluster }),
        Err(Rejected::NotBootstrapped {}) => {}
        Err(damaged) => return Err(damaged),
    }
    Limit::Address {}.check(first.address.len(), ADDRESS_BYTES_MAX)?;
    if !(1..=REPLICATION_MAX).contains(&settings.replication) {
        let size = settings.replication.into();
        return Err(Rejected::TooLarge { what: Limit::Replication {}, size, limit: REPLICATION_MAX.into() });
    }
    if first.master == MasterId::default() {
        return Err(Rejected::BadMasterId { master: first.master });
    }
    change.put_settings(settings);
    change.put_counters(&Counters {
        next_entry: EntryId::from_raw(EntryId::ROOT.raw() + 1),
        next_chunk: ChunkHandle::from_raw(1),
        next_server: ServerId::from_raw(1),
        files: 0,
        directories: 1,
        chunks: 0,
        sessions: 0,
    });
    entries::make_root(change);
    change.put_master(first);
    Ok(Applied::Done {})
}

/// Adds a chunkserver to the cluster, or updates its address and rack.
pub(crate) fn register_server(
    change: &mut Change<'_>,
    uuid: Uuid,
    address: &str,
    rack: &str,
) -> Result<Applied, Rejected> {
    Limit::Address {}.check(address.len(), ADDRESS_BYTES_MAX)?;
    Limit::Rack {}.check(rack.len(), RACK_BYTES_MAX)?;
    let known: Option<ServerId> = read::row(change.view(), Table::System, &system::server_uuid_key(uuid))?;
    let next = read::counters(change.view())?.next_server.raw();
    if known.is_none() && next > SERVERS_MAX {
        return Err(Rejected::TooLarge { what: Limit::Servers {}, size: next, limit: SERVERS_MAX });
    }
    let server = match known {
        Some(server) => server,
        None => change.allocate_server_id()?,
    };
    // An empty address removes the server from the cluster, which also ends its drain and maintenance.
    let before = read::server(change.view(), server)?.filter(|_| !address.is_empty());
    let plans = before.map(|before| before.plans).unwrap_or_default();
    change.put_server(&Server { server, uuid, address: address.to_owned(), rack: rack.to_owned(), plans });
    Ok(Applied::ServerRegistered { server })
}

/// Records that an operator drains a chunkserver or starts its maintenance; ignored if there is no such server.
pub(crate) fn set_server_plans(
    change: &mut Change<'_>,
    server: ServerId,
    drains: Option<bool>,
    maintenance_until: Option<UnixMs>,
) -> Result<Applied, Rejected> {
    let Some(mut row) = read::server(change.view(), server)? else { return Ok(Applied::Done {}) };
    row.plans.drains = drains.unwrap_or(row.plans.drains);
    if let Some(until) = maintenance_until {
        row.plans.maintenance_until = Some(until).filter(|until| *until != UnixMs::default());
    }
    change.put_server(&row);
    Ok(Applied::Done {})
}

/// Remembers the data directories of a chunkserver; ignored if there is no such server.
pub(crate) fn store_directories(
    change: &mut Change<'_>,
    server: ServerId,
    directories: &ServerDirectories,
) -> Result<Applied, Rejected> {
    if read::server(change.view(), server)?.is_some() {
        change.put_server_directories(server, directories);
    }
    Ok(Applied::Done {})
}

/// Registers a chunkserver that first joined after the backup from which this state was restored. The server
/// keeps its id, unless another server has got the same id in the meantime.
pub(crate) fn readmit_server(
    change: &mut Change<'_>,
    server: ServerId,
    uuid: Uuid,
    address: &str,
    rack: &str,
) -> Result<Applied, Rejected> {
    let known: Option<ServerId> = read::row(change.view(), Table::System, &system::server_uuid_key(uuid))?;
    let is_free = read::server(change.view(), server)?.is_none();
    if known.is_none() && is_free && (1..=SERVERS_MAX).contains(&server.raw()) {
        change.mark_server_id_used(server)?;
        let plans = ServerPlans::default();
        change.put_server(&Server { server, uuid, address: String::new(), rack: String::new(), plans });
    }
    register_server(change, uuid, address, rack)
}

/// Gives a master or shadow its id, which is computed from the log index, or updates its address.
pub(crate) fn register_master(
    change: &mut Change<'_>,
    uuid: Uuid,
    address: &str,
    shadow: bool,
) -> Result<Applied, Rejected> {
    Limit::Address {}.check(address.len(), ADDRESS_BYTES_MAX)?;
    let known: Option<MasterId> = read::row(change.view(), Table::System, &system::master_uuid_key(uuid))?;
    let master = known.unwrap_or(MasterId::from_raw(id_skip::id_from_log_index(change)?));
    // The first master's id was not computed from a log index, so this computed id may collide with it.
    if known.is_none() && read::master(change.view(), master)?.is_some() {
        return Err(Rejected::BadMasterId { master });
    }
    change.put_master(&Master { master, uuid, address: address.to_owned(), shadow });
    Ok(Applied::MasterRegistered { master })
}
