//! Golden bytes of everything that cluster version 2 and later ones have added. `golden_version_1.rs` has
//! the golden bytes of older cluster versions.

use expect_test::expect;
use gfs_fuzz::hex;
use gfs_proto::id::{
    ChunkHandle, ChunkIndex, ChunkVersion, ClientId, EntryId, LogIndex, MasterId, ServerId, Uuid,
};
use gfs_proto::locks::ranges::{LockMode, Span};
use gfs_proto::locks::{LockKind, LockRange, LockTarget};
use gfs_proto::time::UnixMs;
use gfs_proto::versions::VersionId;

use super::golden_version_1::{self, golden, golden_enum};
use crate::schema::checks::{Acquittal, Alarm, BackupPeriod, Backups, Fault, Round, RowPosition};
use crate::schema::format::{self, system};
use crate::schema::locks::{self, HolderInfo, LastGrant, LockHolder, LockSummary};
use crate::schema::reply::{Limit, Quota};
use crate::tests::script::path;
use crate::tests::{versions, volumes};
use crate::{
    Address, Applied, AttributeChange, Attributes, Changes, Command, Condition, Entry, EntryKind, Framed,
    KindFilter, Place, Point, Rejected, Server, ServerPlans, SmallFile, Sums, TruncatedCopy,
    UncountedEntries, WatchedChunk, WriteReport,
};

const FILE: EntryId = EntryId::from_raw(4);
const CLIENT: ClientId = ClientId::from_raw(6);
const HANDLE: ChunkHandle = ChunkHandle::from_raw(1);
const VERSION: ChunkVersion = ChunkVersion::from_raw(1);
const POINT: Point = Point { version: VERSION, serial: 300 };
const TIME: UnixMs = UnixMs::from_raw(1_000_000);
const TARGET: LockTarget = LockTarget { file: FILE, kind: LockKind::Fcntl };

fn at(text: &str) -> Address {
    Address { base: EntryId::default(), path: path(text), follow: true }
}
fn changes() -> Changes {
    Changes {
        mode: Some(0o640),
        owner: Some(0),
        group: Some(1000),
        modified: Some(-1),
        accessed: Some(1),
        modified_now: true,
        accessed_now: true,
        replication: Some(2),
        trash_ms: Some(0),
        entries_max: Some(1),
        bytes_max: Some(300),
        extended: vec![("user.a".to_owned(), vec![0, 255])],
        ..Changes::default()
    }
}

/// One command of each kind. Some of them name entries that exist in the tests of `damaged_bytes.rs`, and succeed
/// there.
pub(in crate::tests) fn commands() -> Vec<Command> {
    let condition = Condition { id: FILE, change: 0 };
    let all = vec![
        Command::Make {
            at: Address { base: EntryId::from_raw(2), path: path("/n"), follow: false },
            kind: EntryKind::Symlink { target: "/a".to_owned() },
            parents: true,
            changes: Changes { mode: Some(0o640), ..Changes::default() },
        },
        Command::Link { at: at("/a/f"), target: at("/l") },
        Command::Remove {
            at: at("/a/f"),
            recursive: true,
            only: KindFilter::File {},
            forever: true,
            condition,
        },
        Command::Move {
            source: at("/a/f"),
            target: at("/n"),
            replace: true,
            condition: Condition::default(),
            length: Some(300),
            changes: Changes { modified_now: true, ..Changes::default() },
        },
        Command::Change { at: at("/a"), condition: Condition::default(), changes: changes() },
        Command::SetExtended {
            at: at("/a/f"),
            name: "user.a".to_owned(),
            value: Some(vec![0, 255]),
            must_be_new: true,
            must_exist: false,
        },
        Command::NoteWrites {
            writes: vec![WriteReport { handle: HANDLE, point: POINT, length: 5 }],
            is_final: true,
        },
        Command::Truncate {
            file: FILE,
            length: 3,
            cut: Some(TruncatedCopy {
                old: HANDLE,
                version: VERSION,
                copy: ChunkHandle::from_raw(9),
                members: vec![ServerId::from_raw(1)],
            }),
        },
        Command::Hold { file: FILE, client: CLIENT },
        Command::Release { file: FILE, client: CLIENT },
        Command::Fill { limit: 100 },
        Command::FollowGoal { limit: 100 },
        Command::OpenDrafts { count: 300, given_up: vec![HANDLE] },
        Command::Publish {
            at: at("/a/n"),
            replace: true,
            condition: Condition::default(),
            length: 300,
            handle: HANDLE,
            members: vec![ServerId::from_raw(1), ServerId::from_raw(2)],
            changes: Changes { mode: Some(0o600), ..Changes::default() },
        },
        Command::ExpectWrites { file: FILE, index: ChunkIndex::default(), handle: HANDLE },
        Command::PlanServer {
            server: ServerId::from_raw(1),
            drains: Some(true),
            maintenance_until: Some(TIME),
        },
        Command::SetLostAfter { lost_after_ms: 300 },
        Command::SetRepairRate { bytes_per_second: 300 },
        Command::PublishInto {
            file: FILE,
            length: 300,
            handle: HANDLE,
            members: vec![ServerId::from_raw(1), ServerId::from_raw(2)],
        },
    ];
    let open =
        Command::OpenUserSession { nonce: [1; 16], actor: crate::tests::user_sessions::user(300, &[1]) };
    let members = vec![ServerId::from_raw(1)];
    let changes = Changes { mode: Some(0o600), ..Changes::default() };
    let file =
        Framed(SmallFile { at: at("/a/n"), id: Some(FILE), length: 300, handle: HANDLE, members, changes });
    [all, claims(), vec![open, Command::PublishAll { files: vec![file.clone(), file] }], checks(), locks()]
        .concat()
}
fn grant_steps() -> Command {
    let (handle, primary) = (HANDLE, ServerId::from_raw(2));
    let prepare = crate::GrantStep::Prepare {
        handle,
        expected_version: VERSION,
        members: vec![primary],
        base: vec![primary],
        primary,
    };
    let confirm = crate::GrantStep::Confirm { handle, version: VERSION, sources: Vec::new(), length: 300 };
    Command::GrantSteps { steps: vec![Framed(prepare), Framed(confirm)] }
}

fn locks() -> Vec<Command> {
    let flock = LockTarget { kind: LockKind::Flock, ..TARGET };
    vec![
        Command::Lock { client: CLIENT, target: TARGET, range: ranges()[0], widens: true, about: about() },
        Command::Unlock {
            client: CLIENT,
            kept: vec![(TARGET, ranges()), (flock, Vec::new())],
            changes_mark: true,
        },
        Command::FreeLocks { client: CLIENT },
    ]
    .into_iter()
    .chain(volumes::golden::commands())
    .chain(versions::golden::commands())
    .chain(crate::tests::events::golden::commands())
    .chain(commands_of_undo())
    .chain([change_all()])
    .chain(crate::tests::chunks::forms::golden_commands())
    .chain(with_preconditions())
    .chain(crate::tests::share_links::golden_commands())
    .chain([Command::CopyFile { file: FILE, target: at("/a/n") }])
    .chain([grant_steps()])
    .collect()
}
fn with_preconditions() -> [Command; 3] {
    let cut =
        TruncatedCopy { old: HANDLE, version: VERSION, copy: HANDLE, members: vec![ServerId::from_raw(2)] };
    let frozen = vec![(HANDLE, VERSION)];
    [
        Command::ConfirmRevocation { handle: HANDLE, version: VERSION, sources: vec![POINT], length: 300 },
        Command::TruncateFrozen { file: FILE, length: 300, cut: None, frozen: frozen.clone() },
        Command::AppendAcross { file: FILE, length: 300, copies: vec![cut], frozen },
    ]
}
fn change_all() -> Command {
    let changes = Changes { mode: Some(0o600), ..Changes::default() };
    let part = Framed(AttributeChange { at: at("/a/n"), changes });
    Command::ChangeAll { parts: vec![part.clone(), part] }
}
fn ranges() -> Vec<LockRange> {
    vec![
        LockRange { span: Span::new(1, 300).unwrap(), mode: LockMode::Exclusive },
        LockRange { span: Span::new(300, Span::END).unwrap(), mode: LockMode::Shared },
    ]
}
fn about() -> HolderInfo {
    HolderInfo { name: "a".to_owned(), process: "b".to_owned(), user: "c".to_owned(), keeps_unused: true }
}
fn checks() -> Vec<Command> {
    vec![
        Command::Compare { with_cache: true },
        Command::NoteRound { round: round(), was_flawless: true },
        Command::StopDeletions { faults: vec![fault()] },
        Command::ResumeDeletions {},
        Command::NoteBackup {},
        Command::SetBackupPeriod { period_ms: 300 },
    ]
}
fn round() -> Round {
    Round {
        next: RowPosition { table: 4, key: vec![0, 255] },
        has_broken_rows: true,
        last_ended_at: Some(TIME),
    }
}
fn fault() -> Fault {
    Fault { text: "a".to_owned(), masters: vec![MasterId::from_raw(300)], rule: Some("b".to_owned()) }
}
fn claims() -> Vec<Command> {
    let members = vec![ServerId::from_raw(1), ServerId::from_raw(2)];
    let changes = Changes { mode: Some(0o600), ..Changes::default() };
    vec![
        Command::Claim { directory: FILE, client: CLIENT, ids: 300 },
        Command::Unclaim { client: CLIENT, directories: vec![FILE] },
        Command::Add {
            at: at("/a/n"),
            entry: FILE,
            length: 300,
            handle: HANDLE,
            members: members.clone(),
            changes,
        },
        Command::ReplaceLost {
            file: FILE,
            index: ChunkIndex::default(),
            lost: HANDLE,
            copy: ChunkHandle::from_raw(3),
            members,
            is_last: true,
        },
        Command::MoveIf {
            source: at("/a/f"),
            source_condition: Condition { id: FILE, change: 300 },
            target: at("/n"),
            replace: true,
            condition: Condition::default(),
            length: None,
            changes: Changes { modified_now: true, ..Changes::default() },
        },
        Command::ChangeAccess { change: crate::schema::access::AccessChange::RaisePassEpoch { by: 3 } },
    ]
}

fn attributes() -> Attributes {
    Attributes {
        length: Some(300),
        modified: Some(-1),
        changed: Some(TIME),
        accessed: Some(1),
        change: 300,
        mode: Some(0o640),
        owner: Some(0),
        group: Some(1000),
        further_names: 1,
        trash_ms: Some(0),
        replication: 2,
        subdirectories: 3,
        entries_max: 4,
        bytes_max: 5,
        extended: 6,
        extended_bytes: 7,
        held: true,
        ..Attributes::default()
    }
}
fn file() -> Entry {
    let place = Place::In { parent: EntryId::ROOT, name: "f".to_owned() };
    let (kind, more) = (EntryKind::File {}, attributes());
    Entry { id: FILE, kind, place, created_at: TIME, modified_at: TIME, replication: 3, chunk_count: 2, more }
}

fn applied() -> Vec<Applied> {
    let entry = Entry { more: Attributes { change: 7, ..Attributes::default() }, ..file() };
    vec![
        Applied::Moved { replaced: Some(FILE), entry: entry.clone() },
        Applied::Removed { entry: FILE, collect_at: Some(TIME) },
        Applied::Truncated { tail: None, entry },
        Applied::Stepped { more: true },
        Applied::Claimed { first: FILE, is_empty: true },
        Applied::Published { files: vec![Some(Framed(file())), None] },
        Applied::Locked { ranges: ranges(), token: 300, mark: 2, others_released: 3 },
        Applied::LockInUse {},
        Applied::Unlocked { mark: 300 },
        Applied::Marked { file: Some(FILE), marker: VersionId::Marker(300) },
        Applied::VersionRemoved { file: None },
        Applied::GrantSteps { refused: vec![1] },
    ]
}

fn rejected() -> Vec<Rejected> {
    let name = "user.a".to_owned();
    vec![
        Rejected::TooEarly {},
        Rejected::Changed { entry: FILE },
        Rejected::TooManyLinks { path: path("/a") },
        Rejected::OverQuota { directory: "/a".to_owned(), what: Quota::Entries {}, limit: 300 },
        Rejected::NoQuota { entry: FILE },
        Rejected::NoSuchAttribute { name: name.clone() },
        Rejected::AttributeExists { name },
        Rejected::Empty {},
        Rejected::BadLength { asked: 300, limit: 5 },
        Rejected::Draining { server: ServerId::from_raw(4) },
        Rejected::Claimed { directory: FILE, client: CLIENT },
        Rejected::Access { why: crate::schema::access::AccessRefusal::NoKeys {} },
        Rejected::Denied { what: "/a".to_owned(), why: crate::schema::reply::Denial::Read {} },
        Rejected::DeletionsStopped {},
    ]
    .into_iter()
    .chain(volumes::golden::rejected())
    .chain(versions::golden::rejected())
    .collect()
}

fn commands_of_undo() -> [Command; 5] {
    let entry = EntryId::from_raw(4);
    [
        Command::PutBack { entry, target: path("/a/f"), as_old_version: true },
        Command::BeginRemoval { directory: entry, client: ClientId::from_raw(6) },
        Command::BeginIncarnation { former: vec![(MasterId::from_raw(2), "m:1".to_owned())] },
        Command::EndRestore {},
        Command::DropSavedRows { limit: 9 },
    ]
}

#[test]
fn newer_commands_keep_their_golden_bytes() {
    let old = golden_version_1::commands().len();
    let encoded = golden_enum(&Command::TAGS[old..], &commands(), Command::tag);
    assert!(commands().iter().all(|command| command.required_level() >= 2));
    assert!(golden_version_1::commands().iter().all(|command| command.required_level() < 2));
    expect![[r#"
        Make                 013202022f6e0003022f610101a003
        Link                 013300042f612f660100022f6c01
        Remove               013400042f612f66010103010400
        Move                 013500042f612f660100022f6e0101000001ac020601
        Change               013600022f6101000001a003020003e8070401050206010701080209000a010bac020c0106757365722e610200ff
        SetExtended          013700042f612f660106757365722e61010200ff0100
        NoteWrites           0138010101ac020501
        Truncate             01390403010101090101
        Hold                 013a0406
        Release              013b0406
        Fill                 013c64
        FollowGoal           013d64
        OpenDrafts           013eac020101
        Publish              013f00042f612f6e01010000ac0201020102018003
        ExpectWrites         0140040001
        PlanServer           014101010101c0843d
        SetLostAfter         0142ac02
        SetRepairRate        0146ac02
        PublishInto          014704ac0201020102
        Claim                01480406ac02
        Unclaim              0149060104
        Add                  014a00042f612f6e0104ac0201020102018003
        ReplaceLost          01500400010302010201
        MoveIf               015100042f612f660104ac0200022f6e01010000000601
        ChangeAccess         01520403
        OpenUserSession      015501010101010101010101010101010101ac0201ac02ac020101
        PublishAll           0156021100042f612f6e010104ac020101010180031100042f612f6e010104ac02010101018003
        Compare              015701
        NoteRound            0158040200ff0101c0843d01
        StopDeletions        015901016101ac02010162
        ResumeDeletions      015a
        NoteBackup           015b
        SetBackupPeriod      015cac02
        Lock                 015d06040101ac02010101610162016301
        Unlock               015e060204010201ac0201ac02808080808080808080010004000001
        FreeLocks            015f06
        AddVolume            016001022f7601010101010101010101010101010101000101036d3a3100
        ChangeVolume         016101022f7601010101010101010101010101010101000101036d3a3100040101036d3a31
        BecomeVolume         016201042f612f76010101010101010101010101010101010103723a318080802003ac0204010501c003
        FollowRoot           016302ac020300
        RetireVolume         0164
        SetVersions          016500022f760001010101000501ac02
        MarkDeleted          016600042f762f6600
        RemoveVersion        016700042f762f660002ac02010102010301040101610107
        RestoreVersion       016800042f762f6600010104
        Retain               016900042f762f66000100010101ac0202000301
        OpenQueue            016e040161ac0205
        CloseQueue           016f040161
        NoteDelivery         017004016107ac020501016202
        TrimEvents           0171
        PutBack              017204042f612f6601
        BeginRemoval         01730406
        BeginIncarnation     01740102036d3a31
        EndRestore           0175
        DropSavedRows        017809
        ChangeAll            0182020a00042f612f6e010180030a00042f612f6e01018003
        PrepareForm          018301030102010201010101
        RestoreForm          01840103010101010101000500
        ConfirmRevocation    018501010101ac02ac02
        TruncateFrozen       018604ac0200010101
        AppendAcross         018704ac02010101010102010101
        AddShareLink         0188070707070707070707070707070707070707070707070707070707070707070703616e6e016b04062f612f622f660301020301a08d06ac02
        EndShareLink         01890707070707070707070707070707070707070707070707070707070707070707
        CopyFile             018a0400042f612f6e01
        GrantSteps           018b020801010101020102020602010100ac02
    "#]]
    .assert_eq(&encoded);
}

#[test]
fn replies_of_version_2_keep_their_golden_bytes() {
    let mut encoded =
        golden_enum(&Applied::TAGS[golden_version_1::applied().len()..], &applied(), Applied::tag);
    encoded +=
        &golden_enum(&Rejected::TAGS[golden_version_1::rejected().len()..], &rejected(), Rejected::tag);
    let limits = [
        Limit::Names {},
        Limit::Target {},
        Limit::ExtendedName {},
        Limit::ExtendedBytes {},
        Limit::ExtendedCount {},
        Limit::Truncation {},
        Limit::Writes {},
        Limit::Holders {},
        Limit::Drafts {},
        Limit::Ids {},
        Limit::LockRanges {},
        Limit::SessionLocks {},
        Limit::LockHolders {},
        Limit::WatchedDirectories {},
        Limit::Webhooks {},
        Limit::WebhookQueues {},
    ];
    encoded += &golden_enum(&Limit::TAGS[8..], &limits, Limit::tag);
    let quotas = [
        Quota::Entries {},
        Quota::Bytes {},
        Quota::EntriesWithTrash {},
        Quota::BytesWithTrash {},
        Quota::EntriesWithVersions {},
        Quota::BytesWithVersions {},
    ];
    encoded += &golden_enum(Quota::TAGS, &quotas, Quota::tag);
    encoded += &golden_enum(
        KindFilter::TAGS,
        &[KindFilter::Any {}, KindFilter::Directory {}, KindFilter::File {}],
        KindFilter::tag,
    );
    expect![[r#"
        Moved                01100104040102010166c0843dc0843d03020507
        Removed              01110401c0843d
        Truncated            011200040102010166c0843dc0843d03020507
        Stepped              011301
        Claimed              01140401
        Published            0115020136040102010166c0843dc0843d030201ac02020103c0843d040205ac0206a003070008e80709010a000b020c030d040e050f061007110100
        Locked               01160201ac0201ac028080808080808080800100ac020203
        LockInUse            0117
        Unlocked             0118ac02
        Marked               0119010402ac02
        VersionRemoved       011a00
        GrantSteps           011b0101
        TooEarly             011d
        Changed              011e04
        TooManyLinks         011f022f61
        OverQuota            0120022f6101ac02
        NoQuota              012104
        NoSuchAttribute      012206757365722e61
        AttributeExists      012306757365722e61
        Empty                0124
        BadLength            0125ac0205
        Draining             012604
        Claimed              01270406
        Access               012801
        Denied               012a022f6104
        DeletionsStopped     012b
        Elsewhere            012c00022f6c0001022f76
        HoldsVolume          012d022f61042f612f76
        Volume               012e09
        Versions             012f022f760fac02
        Unfinished           01300401
        DateUnknown          0131
        Names                0109
        Target               010a
        ExtendedName         010b
        ExtendedBytes        010c
        ExtendedCount        010d
        Truncation           010e
        Writes               010f
        Holders              0110
        Drafts               0111
        Ids                  0112
        LockRanges           0113
        SessionLocks         0114
        LockHolders          0115
        WatchedDirectories   011e
        Webhooks             011f
        WebhookQueues        0120
        Entries              0101
        Bytes                0102
        EntriesWithTrash     0103
        BytesWithTrash       0104
        EntriesWithVersions  0105
        BytesWithVersions    0106
        Any                  0101
        Directory            0102
        File                 0103
    "#]]
    .assert_eq(&encoded);
}

#[test]
fn rows_of_version_2_keep_their_golden_bytes() {
    let kinds = [
        EntryKind::File {},
        EntryKind::Directory {},
        EntryKind::Symlink { target: "/a".to_owned() },
        EntryKind::Fifo {},
        EntryKind::Socket {},
        EntryKind::CharacterDevice { number: 300 },
        EntryKind::BlockDevice { number: 300 },
    ];
    let mut encoded = golden_enum(EntryKind::TAGS, &kinds, EntryKind::tag);
    encoded += &golden("file", &file());
    encoded += &golden("sums", &Sums { files: 1, directories: 2, bytes: 300, ..Sums::default() });
    encoded += &golden("noted", &WatchedChunk { index: ChunkIndex::from_raw(2), point: POINT });
    let plans = ServerPlans { drains: true, maintenance_until: Some(TIME) };
    let (address, rack) = ("s:1".to_owned(), "r".to_owned());
    let uuid = Uuid::from_bytes([9; 16]);
    encoded += &golden("server", &Server { server: ServerId::from_raw(1), uuid, address, rack, plans });
    encoded += &golden("filling", &UncountedEntries { next: FILE, until: EntryId::from_raw(300) });
    expect![[r#"
        File                 0101
        Directory            0102
        Symlink              0103022f61
        Fifo                 0104
        Socket               0105
        CharacterDevice      0106ac02
        BlockDevice          0107ac02
        file                 01040102010166c0843dc0843d030201ac02020103c0843d040205ac0206a003070008e80709010a000b020c030d040e050f0610071101
        sums                 010101020203ac02
        noted                010201ac02
        server               01010909090909090909090909090909090903733a310172010102c0843d
        filling              0104ac02
    "#]].assert_eq(&encoded);
}

#[test]
fn keys_of_version_2_keep_their_golden_bytes() {
    let keys = [
        ("filling", system::UNCOUNTED.to_vec()),
        ("lost after", system::LOST_AFTER.to_vec()),
        ("repair rate", system::REPAIR_RATE.to_vec()),
        ("noted", system::watched_chunk_key(HANDLE, FILE)),
        ("goal", system::goal_key(FILE)),
        ("sums", format::sums_key(FILE)),
        ("extended", format::extended_key(FILE, "é")),
        ("further name", format::link_key(FILE, EntryId::ROOT, "é")),
        ("holder", format::holder_key(FILE, CLIENT)),
    ];
    let encoded: String = keys.iter().map(|(name, key)| format!("{name:<20} {}\n", hex(key))).collect();
    expect![[r#"
        filling              08
        lost after           0a
        repair rate          0c
        noted                2b00000000000000010000000000000004
        goal                 2c0000000000000004
        sums                 000000000000000401
        extended             000000000000000402c3a9
        further name         0000000000000004030000000000000001c3a9
        holder               0000000000000004040000000000000006
    "#]]
    .assert_eq(&encoded);
}

#[test]
fn rows_of_version_10_keep_their_golden_bytes() {
    let period = Some(BackupPeriod { period_ms: 300, set_at: TIME });
    let acquittal = Acquittal { index: LogIndex::from_raw(300), rules: vec!["b".to_owned()] };
    let encoded = [
        golden(&hex(&system::ALARM), &Alarm { since: TIME, faults: vec![fault()] }),
        golden(&hex(&system::ACQUITTAL), &acquittal),
        golden(&hex(&system::ROUND), &round()),
        golden(&hex(&system::BACKUPS), &Backups { last_at: Some(TIME), period }),
    ];
    expect![[r#"
        0e                   01c0843d01016101ac02010162
        0e01                 01ac02010162
        0e02                 01040200ff0101c0843d
        0f                   0101c0843d01ac02c0843d
    "#]]
    .assert_eq(&encoded.concat());
}

#[test]
fn rows_of_version_11_keep_their_golden_bytes() {
    let summary = LockSummary {
        marks_changed: 300,
        holders: 2,
        ended: vec![CLIENT],
        released: 4,
        released_by: CLIENT,
        released_before: 3,
    };
    let held: Vec<_> = ranges().into_iter().map(|range| (CLIENT, range)).collect();
    let encoded = [
        golden(&hex(&locks::SUMMARY), &summary),
        golden(&hex(&locks::holder_key(CLIENT)), &LockHolder { mark: 300, ranges: 2, about: about() }),
        golden(&hex(&locks::target_key(TARGET)), &held),
        golden(&hex(&locks::grant_key(CLIENT, TARGET)), &LastGrant { token: 300, at: TIME }),
    ];
    expect![[r#"
        36                   01ac02020106040603
        370000000000000006   01ac020201610162016301
        38000000000000000401 01020601ac020106ac028080808080808080800100
        390000000000000006000000000000000401 01ac02c0843d
    "#]]
    .assert_eq(&encoded.concat());
}

#[test]
fn rejections_new_in_version_2_become_client_errors() {
    use gfs_proto::Error;
    let encoded: String = rejected()
        .into_iter()
        .map(|rejected| {
            let error = Error::from(rejected.clone());
            assert_eq!(Error::from_wire(&error.to_wire()), error);
            format!("{rejected}; {:?}: {error}\n", error.retry())
        })
        .collect();
    expect![[r#"
        the cluster version is too old for this: upgrade and start all masters; Never: the cluster version is too old for this: upgrade and start all masters
        e4 has changed, or is not the expected entry: look it up again; Never: e4 has changed, or is not the expected entry: look it up again
        /a: too many symbolic links; Never: bad argument: /a: too many symbolic links
        the quota of /a is reached: at most 300 files and directories; Never: the quota of /a is reached: at most 300 files and directories
        e4 is not a directory: only directories have quotas; Never: bad argument: e4 is not a directory: only directories have quotas
        no extended attribute "user.a"; Never: extended attribute "user.a": not found
        extended attribute "user.a" exists already; Never: extended attribute "user.a": exists already
        attribute names and link targets must not be empty or contain NUL bytes; Never: bad argument: attribute names and link targets must not be empty or contain NUL bytes
        the length can't be 300: only writes make the file longer than 5 bytes; Never: bad argument: the length can't be 300: only writes make the file longer than 5 bytes
        s4 is being drained; Later: s4, which is being drained, is busy: try again later
        e4 is delegated to k6; Later: another client is adding files to e4, so it is busy: try again later
        bad argument: this cluster is unsecured and has no keys: run `gfs access prepare --data DIRECTORY` on the machine of a master; Never: bad argument: this cluster is unsecured and has no keys: run `gfs access prepare --data DIRECTORY` on the machine of a master
        permission denied: /a: this needs read permission; Never: permission denied: /a: this needs read permission
        deletions are stopped in this cluster: `gfs cluster status` says why, and how an administrator resumes them; Never: deletions are stopped in this cluster: `gfs cluster status` says why, and how an administrator resumes them
        /v is served by other masters, and this client does not support clusters with volumes: use a program of release 0.6 or later (in Rust, the type `Gfs`); Never: /v is served by other masters, and this client does not support clusters with volumes: use a program of release 0.6 or later (in Rust, the type `Gfs`)
        /a can't be moved, removed or copied as a whole while /a/v is a volume: see `gfs volume --help`; Never: /a can't be moved, removed or copied as a whole while /a/v is a volume: see `gfs volume --help`
        the list of volumes has just changed, so it is busy: try again later; Later: the list of volumes has just changed, so it is busy: try again later
        /v: nobody can remove this version or shorten its compliance retention until 1970-01-01T00:00:01Z; Never: /v: nobody can remove this version or shorten its compliance retention until 1970-01-01T00:00:01Z
        c1 may still be written; Later: c1: a new lease is being granted for writing to this chunk: try again in a moment
        the masters' clocks differ, so no retention can begin: synchronize them; Later: unavailable: the masters' clocks differ, so no retention can begin: synchronize them
    "#]].assert_eq(&encoded);
}

#[test]
fn rows_of_version_25_keep_their_golden_bytes() {
    let details = format::BuildDetails { actor: None, target_directory: Some(FILE) };
    let encoded = golden("build details", &details) + &hex(&system::linked_copy_key(FILE));
    expect![[r#"
        build details        010204
        44030000000000000004"#]]
    .assert_eq(&encoded);
}
