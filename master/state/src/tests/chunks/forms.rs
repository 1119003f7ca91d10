//! Grants that code a chunk, move its shards, or turn it back, and which pieces are garbage afterwards.

use gfs_fuzz::hex;
use gfs_proto::coding::{DescriptionHash, ShardHandle, ShardIndex};
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::time::UnixMs;

use crate::comparison::garbage_checksum;
use crate::invariant::rows::Rules;
use crate::lookup::read;
use crate::schema::codec::encode;
use crate::schema::format::{self, ChunkHistory};
use crate::schema::reply::GrantRule;
use crate::tests::generated::invariants::world_at_cluster_version;
use crate::tests::script::World;
use crate::{Chunk, CodedForm, Command, Form, Lease, Proposal, Rejected, Table};

const HANDLE: ChunkHandle = ChunkHandle::from_raw(1);
const MUST_WAIT: Result<(), Rejected> = Err(Rejected::StillWritable { handle: HANDLE });

/// Shards of the code 2+1. Server 0 stands for a missing shard.
fn coded_form(source: u64, servers: &[u64]) -> CodedForm {
    let named = ShardIndex::all().zip(servers).filter(|(_, server)| **server != 0);
    CodedForm {
        code: "2+1".parse().unwrap(),
        length: 300,
        source: ChunkVersion::from_raw(source),
        description: DescriptionHash::from_bytes([7; 32]),
        shards: named.map(|(index, server)| (index, ServerId::from_raw(*server))).collect(),
    }
}

fn shards(source: u64, servers: &[u64]) -> Form {
    Form::Shards { coded: coded_form(source, servers), taken_back: Vec::new() }
}

fn replicas(servers: &[u64], writer: bool) -> Form {
    let members: Vec<ServerId> = servers.iter().copied().map(ServerId::from_raw).collect();
    Form::Replicas { base: vec![members[0]], primary: members[0], members, writer }
}

fn broken(rule: GrantRule) -> Result<(), Rejected> {
    Err(Rejected::BadGrant { rule })
}

fn row(world: &World) -> Chunk {
    read::chunk(&world.memory, HANDLE).unwrap()
}

fn apply(world: &mut World, command: Command) -> Result<(), Rejected> {
    world.apply(&Proposal::internal(UnixMs::from_raw(world.now), command)).reply.map(drop)
}

fn prepare(world: &mut World, form: Form) -> Result<(), Rejected> {
    let expected_version = row(world).version;
    apply(world, Command::PrepareForm { handle: HANDLE, expected_version, form })
}

fn restore(world: &mut World, content: u64, form: Form) -> Result<(), Rejected> {
    let (expected_version, content) = (row(world).version, ChunkVersion::from_raw(content));
    apply(world, Command::RestoreForm { handle: HANDLE, expected_version, form, content, accepted: None })
}

fn confirm(world: &mut World) {
    world.run_lines(&format!("confirm c1 {} 100", row(world).version));
}

/// The chunk has replicas on s1 to s3 at v2, and no lease.
fn replicated(level: u64) -> World {
    let mut world = world_at_cluster_version(level);
    world.run_lines(
        "create /f; add e2 0 1,2,3 1; confirm c1 v1 100; revoke c1 v1 1,2,3 1,2,3 1; confirm c1 v2 0",
    );
    world
}

/// The chunk has shards on s2 to s4 at v3.
fn coded() -> World {
    let mut world = replicated(20);
    prepare(&mut world, shards(2, &[2, 3, 4])).unwrap();
    confirm(&mut world);
    world
}

fn is_garbage(world: &World, server: u64, index: Option<u32>, version: u64) -> bool {
    let stored =
        index.map_or(HANDLE, |index| ShardHandle::new(HANDLE, ShardIndex::new(index).unwrap()).stored());
    garbage_checksum(&world.memory, ServerId::from_raw(server), stored, ChunkVersion::from_raw(version))
        .unwrap()
        != 0
}

#[test]
fn form_changes_only_with_the_confirm() {
    let mut world = replicated(20);
    prepare(&mut world, shards(2, &[2, 3, 4])).unwrap();
    assert_eq!(
        world.line("chunk c1"),
        "c1 v3 confirmed v2 on [s1, s2, s3], pending 2+1 shards of v2 0:s2 1:s3 2:s4"
    );
    confirm(&mut world);
    assert_eq!(
        world.line("chunk c1"),
        "c1 v3 confirmed v3 on [s2, s3, s4] as 2+1 shards of v2 0:s2 1:s3 2:s4"
    );
    prepare(&mut world, replicas(&[1, 2], true)).unwrap();
    assert!(row(&world).coded().is_some() && row(&world).changes_form());
    confirm(&mut world);
    assert_eq!(world.line("chunk c1"), "c1 v4 confirmed v4 on [s1, s2], leased to s1 until 100");
}

#[test]
fn pending_form_can_be_replaced_by_the_confirmed_one() {
    let mut world = replicated(20);
    prepare(&mut world, shards(2, &[2, 3, 4])).unwrap();
    world.run_lines("grant c1 v3 1,2,3 1,2,3 1; confirm c1 v4 100");
    assert_eq!(row(&world).history, ChunkHistory::default());

    let mut world = coded();
    prepare(&mut world, replicas(&[1, 2], true)).unwrap();
    prepare(&mut world, shards(2, &[2, 3, 4])).unwrap();
    assert!(!row(&world).changes_form());
}

#[test]
fn file_can_grow_as_soon_as_its_last_chunk_is_turned_back() {
    let mut world = coded();
    world.run_lines("finish c1 v3/0 300");
    prepare(&mut world, replicas(&[1, 2], true)).unwrap();
    confirm(&mut world);
    world.run_lines("finish c1 v4/1 303");
    assert_eq!(read::file_by_id(&world.memory, row(&world).file).unwrap().length(), Some(303));
}

#[test]
fn forms_wait_for_the_cluster_version() {
    let mut world = replicated(19);
    assert_eq!(prepare(&mut world, shards(2, &[2, 3, 4])), Err(Rejected::TooEarly {}));
    assert!(!is_garbage(&world, 4, Some(2), 2), "an older witness would disagree");
}

// Guard coded_under_lease.
#[test]
fn chunk_with_an_expired_lease_is_not_coded() {
    let mut world = replicated(20);
    world.run_lines("grant c1 v2 1,2,3 1,2,3 1; confirm c1 v3 100; now 900");
    assert_eq!(prepare(&mut world, shards(3, &[2, 3, 4])), MUST_WAIT);
}

#[test]
fn new_shards_must_come_from_the_latest_confirmed_version() {
    let mut world = replicated(20);
    assert_eq!(prepare(&mut world, shards(1, &[2, 3, 4])), broken(GrantRule::Source {}));
    world.run_lines("revoke c1 v2 1,2,3 1,2,3 1");
    for source in [2, 3] {
        assert_eq!(prepare(&mut world, shards(source, &[2, 3, 4])), broken(GrantRule::Source {}));
    }
    assert_eq!(prepare(&mut coded(), shards(3, &[2, 3, 4])), broken(GrantRule::Source {}));
}

#[test]
fn coding_names_all_shards_and_later_grants_at_least_k() {
    for servers in [[2, 0, 4], [2, 2, 4]] {
        assert_eq!(prepare(&mut replicated(20), shards(2, &servers)), broken(GrantRule::Shards {}));
        assert_eq!(prepare(&mut coded(), shards(2, &servers)), Ok(()));
    }
    for servers in [[2, 0, 0, 0], [2, 0, 0, 4]] {
        assert_eq!(prepare(&mut coded(), shards(2, &servers)), broken(GrantRule::Shards {}));
    }
    let mut twice = coded_form(2, &[2, 3]);
    twice.shards[1].0 = twice.shards[0].0;
    let form = Form::Shards { coded: twice, taken_back: Vec::new() };
    assert_eq!(prepare(&mut coded(), form), broken(GrantRule::Shards {}));
}

#[test]
fn members_of_a_coded_chunk_are_no_base_for_replicas() {
    let mut world = coded();
    for line in ["grant c1 v3 2,3 2,3 2", "revoke-older c1 v3 1,2 1 1", "accept c1 v3 2"] {
        assert_eq!(world.line(line), "rejected: bad grant: Form", "{line}");
    }
    assert_eq!(prepare(&mut replicated(20), replicas(&[4, 1], true)), broken(GrantRule::Form {}));
}

#[test]
fn chunk_is_not_turned_back_into_one_replica() {
    let mut world = coded();
    assert_eq!(prepare(&mut world, replicas(&[2], true)), broken(GrantRule::Members {}));
    world.run_lines("change /f replication=1");
    assert_eq!(prepare(&mut world, replicas(&[2], true)), Ok(()));
}

#[test]
fn shared_chunk_stays_coded_and_is_copied_to_any_server() {
    let mut world = coded();
    world.run_lines("snapshot /f /g");
    assert_eq!(prepare(&mut world, replicas(&[2, 3], true)), Err(Rejected::Shared { handle: HANDLE }));
    world.run_lines("reserve; copy e2 0 c1 v3 c2 1,2");
    assert_eq!(world.line("chunk c2"), "c2 v1 confirmed v1 on [s1, s2]");
    assert!(row(&world).coded().is_some());
}

#[test]
fn drained_server_gets_no_piece_but_can_give_a_shard_back() {
    let (mut world, server) = (coded(), ServerId::from_raw(1));
    apply(&mut world, Command::PlanServer { server, drains: Some(true), maintenance_until: None }).unwrap();
    for form in [shards(2, &[1, 3, 4]), replicas(&[1, 2], false)] {
        assert_eq!(prepare(&mut world, form), Err(Rejected::Draining { server }));
    }
    let form = Form::Shards { coded: coded_form(2, &[1, 3, 4]), taken_back: vec![server] };
    assert_eq!(prepare(&mut world, form), Ok(()));
}

#[test]
fn unnamed_pieces_are_garbage_only_beside_a_complete_form() {
    let mut world = coded();
    assert!(is_garbage(&world, 2, None, 2), "the old replica of a member");
    assert!(is_garbage(&world, 2, Some(1), 3), "another server's shard");
    assert!(!is_garbage(&world, 2, Some(0), 3) && !is_garbage(&world, 1, Some(0), 4));
    prepare(&mut world, shards(2, &[2, 3])).unwrap();
    assert!(!is_garbage(&world, 1, None, 2), "a grant is pending");
    confirm(&mut world);
    assert!(!is_garbage(&world, 1, None, 2) && !is_garbage(&world, 4, Some(2), 3));
    prepare(&mut world, replicas(&[1, 2], true)).unwrap();
    confirm(&mut world);
    assert!(!is_garbage(&world, 2, Some(0), 4), "a replica is missing");
    world.run_lines("grant c1 v5 1,2,3 1,2 1; confirm c1 v6 100");
    assert!(is_garbage(&world, 2, Some(0), 4) && !is_garbage(&world, 2, None, 6));
}

#[test]
fn shards_of_the_lost_period_are_orphans() {
    let mut world = world_at_cluster_version(20);
    world.run_lines("skip");
    assert!(!is_garbage(&world, 1, Some(0), 3));
    world.run_lines("release");
    assert!(is_garbage(&world, 1, Some(0), 3));
}

// Guard restore_falls_back.
#[test]
fn restored_content_is_never_replaced_by_older_content() {
    let mut world = coded();
    assert_eq!(restore(&mut world, 6, shards(6, &[1, 2])), broken(GrantRule::Source {}), "no restart");
    world.run_lines("skip");
    restore(&mut world, 6, shards(6, &[1, 2])).unwrap();
    assert_eq!(prepare(&mut world, shards(2, &[2, 3, 4])), MUST_WAIT);
    assert_eq!(restore(&mut world, 5, replicas(&[1], false)), broken(GrantRule::Source {}));
    restore(&mut world, 6, replicas(&[1], false)).unwrap();
    confirm(&mut world);
    assert_eq!(row(&world).history, ChunkHistory::default());

    let mut world = replicated(20);
    world.run_lines("skip");
    restore(&mut world, 6, shards(6, &[1, 2])).unwrap();
    let grant = format!("revoke c1 {} 1,2,3 1,2,3 1", row(&world).version);
    assert_eq!(world.line(&grant), "rejected: c1 may still be written");
}

#[test]
fn backup_from_the_first_grant_gets_the_later_shards() {
    let mut world = world_at_cluster_version(20);
    world.run_lines("create /f; add e2 0 1,2,3 1; skip");
    restore(&mut world, 2, shards(2, &[2, 3, 4])).unwrap();
    confirm(&mut world);
    assert_eq!(row(&world).coded(), Some(&coded_form(2, &[2, 3, 4])));
}

#[test]
fn running_masters_find_rows_with_wrong_forms() {
    let world = coded();
    let damages: [fn(&mut Chunk); 5] = [
        |chunk| chunk.members.truncate(2),
        |chunk| chunk.history.coded = Some(Box::new(coded_form(3, &[2, 3, 4]))),
        |chunk| chunk.history.pending_coded = chunk.history.coded.clone(),
        |chunk| chunk.history.restored_content = Some(chunk.version),
        |chunk| chunk.lease = Some(Lease { primary: chunk.members[0], expires_at: UnixMs::default() }),
    ];
    for damage in damages {
        let mut chunk = row(&world);
        damage(&mut chunk);
        let checked =
            Rules::new(&world.memory).check(Table::Chunk, &format::chunk_key(HANDLE), &encode(&chunk));
        assert!(checked.is_err(), "{chunk}");
    }
}

pub(in crate::tests) fn golden_commands() -> [Command; 2] {
    let (handle, expected_version) = (HANDLE, ChunkVersion::from_raw(3));
    let content = ChunkVersion::from_raw(5);
    [
        Command::PrepareForm { handle, expected_version, form: replicas(&[1, 2], true) },
        Command::RestoreForm {
            handle,
            expected_version,
            form: replicas(&[1], false),
            content,
            accepted: None,
        },
    ]
}

#[test]
fn forms_keep_their_golden_bytes() {
    let coded = Some(Box::new(coded_form(2, &[4, 0, 5])));
    let bytes = format!("21ac0202{}0200040205", "07".repeat(32));
    let restored_content = Some(ChunkVersion::from_raw(2));
    let history =
        ChunkHistory { was_shared: false, coded: coded.clone(), pending_coded: coded, restored_content };
    assert_eq!(hex(&encode(&history)), format!("0102{bytes}03{bytes}0402"));
    assert_eq!(hex(&encode(&shards(2, &[4, 0, 5]))), format!("0102{bytes}00"));
    let rules = vec![GrantRule::Form {}, GrantRule::Shards {}, GrantRule::Source {}];
    assert_eq!(hex(&encode(&rules)), "0103070809");
}
