//! Tests of drains and maintenance in the state.

use gfs_proto::id::{ChunkIndex, EntryId, ServerId, Uuid};
use gfs_proto::time::UnixMs;

use super::script::{World, path};
use crate::lookup::read;
use crate::schema::command::LEVEL;
use crate::{Address, Applied, Changes, Command, Condition, Proposal, Rejected, ServerPlans};

const DRAINED: ServerId = ServerId::from_raw(3);

fn run(world: &mut World, command: Command) -> Result<Applied, Rejected> {
    world.apply(&Proposal::internal(UnixMs::from_raw(world.now), command)).reply
}
fn plan(drains: Option<bool>, maintenance_until: Option<u64>) -> Command {
    let maintenance_until = maintenance_until.map(UnixMs::from_raw);
    Command::PlanServer { server: DRAINED, drains, maintenance_until }
}
fn servers(raw: &[u64]) -> Vec<ServerId> {
    raw.iter().copied().map(ServerId::from_raw).collect()
}
fn plans(world: &World) -> ServerPlans {
    read::server(&world.memory, DRAINED).unwrap().unwrap().plans
}
/// A file with one chunk that is confirmed on servers 1 to 3, at cluster version 2.
fn world() -> (World, EntryId) {
    let mut world = World::with_servers();
    run(&mut world, Command::RaiseLevel { level: LEVEL }).unwrap();
    world.line("create /f");
    let file = read::stat(&world.memory, &path("/f")).unwrap().id;
    let primary = ServerId::from_raw(1);
    let command = Command::AddChunk { file, expected_count: 0, members: servers(&[1, 2, 3]), primary };
    let Ok(Applied::ChunkAdded { handle, .. }) = run(&mut world, command) else { panic!("no chunk") };
    let version = read::chunk(&world.memory, handle).unwrap().version;
    let lease_expires_at = UnixMs::default();
    run(&mut world, Command::ConfirmGrant { handle, version, lease_expires_at }).unwrap();
    (world, file)
}

#[test]
fn drained_server_gets_no_new_replica() {
    let (mut world, file) = world();
    run(&mut world, plan(Some(true), None)).unwrap();
    let draining = Err(Rejected::Draining { server: DRAINED });
    let add = |members: &[u64]| Command::AddChunk {
        file,
        expected_count: 1,
        members: servers(members),
        primary: ServerId::from_raw(1),
    };
    assert_eq!(run(&mut world, add(&[1, 2, 3])), draining);
    let Ok(Applied::Reserved { handle }) =
        run(&mut world, Command::OpenDrafts { count: 1, given_up: Vec::new() })
    else {
        panic!("no draft")
    };
    let publish = |members: &[u64]| Command::Publish {
        at: Address::from(&path("/g")),
        replace: false,
        condition: Condition::default(),
        length: 5,
        handle,
        members: servers(members),
        changes: Changes::default(),
    };
    // Server 3 is being drained, so the client is told that the draft is gone. It then stores the file on
    // other servers.
    assert_eq!(run(&mut world, publish(&[1, 3])), Err(Rejected::NoSuchChunk { handle }));
    run(&mut world, publish(&[1, 2])).unwrap();
    run(&mut world, plan(Some(false), None)).unwrap();
    run(&mut world, add(&[1, 2, 3])).unwrap();
}

#[test]
fn drained_server_can_stay_a_member_but_not_rejoin() {
    let (mut world, file) = world();
    run(&mut world, plan(Some(true), None)).unwrap();
    let handle = read::file_chunk(&world.memory, file, ChunkIndex::default()).unwrap();
    let prepare = |world: &World, members: &[u64], base: &[u64]| Command::PrepareGrant {
        handle,
        expected_version: read::chunk(&world.memory, handle).unwrap().version,
        members: servers(members),
        base: servers(base),
        primary: ServerId::from_raw(1),
        writer: false,
        fresh: false,
    };
    for (members, base) in [(&[1, 3][..], &[1, 3][..]), (&[1, 2, 3], &[1]), (&[1, 4], &[1])] {
        let command = prepare(&world, members, base);
        run(&mut world, command).unwrap();
    }
    let version = read::chunk(&world.memory, handle).unwrap().version;
    let lease_expires_at = UnixMs::default();
    run(&mut world, Command::ConfirmGrant { handle, version, lease_expires_at }).unwrap();
    let command = prepare(&world, &[1, 3], &[1]);
    assert_eq!(run(&mut world, command), Err(Rejected::Draining { server: DRAINED }));
}

#[test]
fn drain_and_maintenance_end_when_a_server_is_forgotten() {
    let (mut world, _) = world();
    run(&mut world, plan(Some(true), None)).unwrap();
    run(&mut world, plan(None, Some(7))).unwrap();
    let both = ServerPlans { drains: true, maintenance_until: Some(UnixMs::from_raw(7)) };
    assert_eq!(plans(&world), both);
    let uuid: Uuid = read::server(&world.memory, DRAINED).unwrap().unwrap().uuid;
    let register =
        |address: &str| Command::RegisterServer { uuid, address: address.into(), rack: String::new() };
    run(&mut world, register("s:9")).unwrap();
    assert_eq!(plans(&world), both);
    run(&mut world, plan(None, Some(0))).unwrap();
    assert_eq!(plans(&world), ServerPlans { drains: true, maintenance_until: None });
    run(&mut world, register("")).unwrap();
    run(&mut world, register("s:9")).unwrap();
    assert_eq!(plans(&world), ServerPlans::default());
}
