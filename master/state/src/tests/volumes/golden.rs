//! Golden bytes of the rows, news and refusals of volumes, and samples of their commands.

use expect_test::expect;
use gfs_fuzz::hex;
use gfs_proto::access::{Fingerprint, User, UserKind};
use gfs_proto::id::{EntryId, ServerId, Uuid};
use gfs_proto::size::ChunkBytes;

use super::*;
use crate::schema::access::UserRow;
use crate::schema::format::system;
use crate::schema::volumes::{
    NewVolume, OwnVolume, RootNews, RootPosition, SharedHashes, SharedSettings, VolumeList, VolumeRefusal,
};
use crate::tests::compatibility::golden_version_1::{golden, golden_enum};
use crate::{Attributes, Framed, Server, ServerPlans};

const POSITION: RootPosition = RootPosition { term: 2, index: 300 };
const HASHES: SharedHashes = SharedHashes { users: Fingerprint([1; 32]), settings: Fingerprint([2; 32]) };

pub(in crate::tests) fn commands() -> Vec<Command> {
    let VolumeRow { group, path, cluster, masters, .. } = row(1, "/a/v");
    let new = NewVolume {
        group,
        path,
        root_cluster: cluster,
        root_masters: vec!["r:1".to_owned()],
        chunk_bytes: ChunkBytes::DEFAULT,
        replication: 3,
        trash_ms: 300,
        session_ms: 4,
        above: vec![EntryId::from_raw(5)],
        top: Changes { mode: Some(0o700), ..Changes::default() },
    };
    vec![
        Command::AddVolume { volume: row(1, "/v") },
        Command::ChangeVolume { before: row(1, "/v"), state: VolumeState::Lost, masters },
        Command::BecomeVolume { new },
        Command::FollowRoot { position: POSITION, news: RootNews::Servers { servers: Vec::new() } },
        Command::RetireVolume {},
    ]
}

pub(in crate::tests) fn rejected() -> Vec<Rejected> {
    vec![
        Rejected::Elsewhere { asked: at("/l"), path: Some(path("/v")) },
        Rejected::HoldsVolume { path: path("/a"), volume: path("/a/v") },
        VolumeRefusal::Changed {}.into(),
    ]
}

fn news() -> [RootNews; 4] {
    let user = User {
        id: 7,
        name: "a".to_owned(),
        kind: UserKind::User,
        uid: 1,
        gid: 2,
        groups: vec![],
        root: false,
        confinement: None,
        expires: None,
        is_disabled: false,
    };
    let server = Server {
        server: ServerId::from_raw(1),
        uuid: Uuid::from_bytes([9; 16]),
        address: "s:1".to_owned(),
        rack: String::new(),
        plans: ServerPlans::default(),
    };
    let settings =
        SharedSettings { access: None, revoked: vec![], min_replicas: 2, lost_after_ms: 300, repair_rate: 4 };
    [
        RootNews::Contact { root_masters: vec!["r:1".to_owned()], hashes: HASHES, may_serve: true },
        RootNews::Users {
            after: "_".to_owned(),
            is_last: true,
            users: vec![UserRow { user, token: HASHES.users }],
        },
        RootNews::Servers { servers: vec![Framed(server)] },
        RootNews::Settings { settings, hashes: HASHES },
    ]
}

fn refusals() -> [VolumeRefusal; 15] {
    let path = || path("/v");
    [
        VolumeRefusal::Listed { path: path() },
        VolumeRefusal::Nested { path: path(), volume: path() },
        VolumeRefusal::DirectoryInUse { path: path() },
        VolumeRefusal::ClosedAbove { directory: "/".to_owned() },
        VolumeRefusal::ThroughLink { path: path() },
        VolumeRefusal::ReservedPath {},
        VolumeRefusal::OutOfRange {},
        VolumeRefusal::NumberTaken { volume: path() },
        VolumeRefusal::Changed {},
        VolumeRefusal::HasEntries { path: path() },
        VolumeRefusal::HasTrash { path: path() },
        VolumeRefusal::StillCollecting { path: path() },
        VolumeRefusal::OldNews {},
        VolumeRefusal::WrongGroup {},
        VolumeRefusal::LinkLeadsBack { path: path() },
    ]
}

#[test]
fn rows_and_news_of_version_12_keep_their_golden_bytes() {
    let listed = VolumeRow { state: VolumeState::Serving, ..row(1, "/v") };
    let own = OwnVolume {
        group: listed.group,
        path: listed.path.clone(),
        root_cluster: listed.cluster,
        root_masters: vec!["r:1".to_owned()],
        position: POSITION,
        hashes: Some(HASHES),
        updated_at: UnixMs::from_raw(300),
        first_id_at_update: 4,
        is_retired: false,
    };
    let border = Attributes { stands_for: Some(Group::ROOT), volumes_below: 2, ..Attributes::default() };
    let encoded = [
        golden(&hex(&system::VOLUMES), &VolumeList { serial: 300, volumes: vec![listed] }),
        golden(&hex(&system::OWN_VOLUME), &own),
        golden("attributes", &border),
        golden_enum(RootNews::TAGS, &news(), RootNews::tag),
        golden_enum(VolumeRefusal::TAGS, &refusals(), VolumeRefusal::tag),
    ];
    expect![[r#"
        3a                   01ac020101022f7601010101010101010101010101010101010101036d3a3100
        3b                   0101022f76010101010101010101010101010101010103723a3102ac020101010101010101010101010101010101010101010101010101010101010101010202020202020202020202020202020202020202020202020202020202020202ac020400
        attributes           0115001602
        Contact              01010103723a310101010101010101010101010101010101010101010101010101010101010101020202020202020202020202020202020202020202020202020202020202020201
        Users                0102015f010107016101010200000101010101010101010101010101010101010101010101010101010101010101
        Servers              01030116010909090909090909090909090909090903733a3100
        Settings             0104000002ac020401010101010101010101010101010101010101010101010101010101010101010202020202020202020202020202020202020202020202020202020202020202
        Listed               0101022f76
        Nested               0102022f76022f76
        DirectoryInUse       0103022f76
        ClosedAbove          0104012f
        ThroughLink          0105022f76
        ReservedPath         0106
        OutOfRange           0107
        NumberTaken          0108022f76
        Changed              0109
        HasEntries           010a022f76
        HasTrash             010b022f76
        StillCollecting      010c022f76
        OldNews              010d
        WrongGroup           010e
        LinkLeadsBack        010f022f76
    "#]].assert_eq(&encoded.concat());
}
