//! Keys, users and invitations.

use expect_test::expect;
use gfs_fuzz::hex;
use gfs_proto::access::certificate::{CertificateAuthority, PrivateKey};
use gfs_proto::access::{Fingerprint, User, UserKind};
use gfs_proto::id::Uuid;
use gfs_proto::time::UnixMs;

use super::compatibility::golden_version_1::golden_enum;
use super::script::World;
use crate::admin::access::{self, ca_rotation};
use crate::schema::access::{AccessChange, AccessRefusal, KeyProof, SecretBytes};
use crate::schema::codec::{decode, encode};
use crate::schema::volumes::{RootNews, RootPosition};
use crate::{Command, Proposal, Rejected, Table, View};

const LISTED: Uuid = Uuid::from_bytes([1; 16]);
const OTHER: Uuid = Uuid::from_bytes([2; 16]);

fn hash(number: u8) -> Fingerprint {
    Fingerprint([number; 32])
}
fn authority(number: u8) -> CertificateAuthority {
    CertificateAuthority { certificate: vec![number], key: PrivateKey(vec![0x77]) }
}
fn prepare() -> AccessChange {
    let pass_root = SecretBytes(vec![0x78]);
    AccessChange::Prepare { authority: authority(1), pass_root, is_closed: false, servers: vec![LISTED] }
}
fn monitor() -> User {
    User {
        id: 0,
        name: "al".to_owned(),
        kind: UserKind::Monitor,
        uid: 1000,
        gid: 100,
        groups: vec![5],
        root: false,
        confinement: None,
        expires: None,
        is_disabled: false,
    }
}
fn put_user(token: u8, replace: bool) -> AccessChange {
    AccessChange::PutUser { user: monitor(), token: hash(token), replace }
}
fn set_disabled(is_disabled: bool) -> AccessChange {
    AccessChange::SetDisabled { name: "al".to_owned(), is_disabled }
}
fn renew(expires_ms: Option<u64>) -> AccessChange {
    AccessChange::RenewUser { name: "al".to_owned(), expires: expires_ms.map(UnixMs::from_raw) }
}
fn note_key(uuid: Uuid, key: u8, proof: KeyProof) -> AccessChange {
    AccessChange::NoteKey { uuid, key: hash(key), proof }
}

fn apply(world: &mut World, change: AccessChange) -> Result<(), Rejected> {
    let proposal = Proposal::internal(UnixMs::from_raw(world.now), Command::ChangeAccess { change });
    world.apply(&proposal).reply.map(drop)
}

fn prepared() -> World {
    let mut world = World::with_attributes();
    world.line("level 6");
    assert_eq!(apply(&mut world, prepare()), Err(Rejected::TooEarly {}));
    world.line("level 7");
    assert_eq!(apply(&mut world, put_user(1, false)), Err(AccessRefusal::NoKeys {}.into()));
    apply(&mut world, prepare()).unwrap();
    world
}

#[test]
fn new_token_ends_the_old_one_and_has_a_new_id() {
    let mut world = prepared();
    let holder = |world: &World, token| access::user_with_token(&world.memory, hash(token)).unwrap();
    apply(&mut world, put_user(1, false)).unwrap();
    let first = holder(&world, 1).unwrap();
    apply(&mut world, put_user(1, false)).unwrap();
    assert_eq!(holder(&world, 1), Some(first.clone()), "a repeat changes nothing");
    let exists = AccessRefusal::UserExists { name: "al".to_owned() };
    assert_eq!(apply(&mut world, put_user(2, false)), Err(exists.into()));
    apply(&mut world, put_user(2, true)).unwrap();
    assert!(holder(&world, 1).is_none() && holder(&world, 2).unwrap().id > first.id);
    apply(&mut world, AccessChange::RemoveUser { name: "al".to_owned() }).unwrap();
    assert_eq!((holder(&world, 2), access::monitor_tokens(&world.memory)), (None, Ok(Vec::new())));
}

#[test]
fn listed_server_gets_one_key_without_an_invitation() {
    let mut world = prepared();
    let not_invited = Err(AccessRefusal::NotInvited {}.into());
    assert_eq!(apply(&mut world, note_key(OTHER, 1, KeyProof::Nothing {})), not_invited);
    for _ in 0..2 {
        apply(&mut world, note_key(LISTED, 1, KeyProof::Nothing {})).unwrap();
    }
    apply(&mut world, prepare()).unwrap();
    assert_eq!(apply(&mut world, note_key(LISTED, 2, KeyProof::Nothing {})), not_invited);
    apply(&mut world, AccessChange::SetClosed { is_closed: true, open_metrics: false }).unwrap();
    assert_eq!(apply(&mut world, note_key(LISTED, 1, KeyProof::Nothing {})), not_invited);
}

#[test]
fn invitation_replaces_a_key_only_after_its_revocation() {
    let mut world = prepared();
    let invited = |key| note_key(OTHER, key, KeyProof::Invitation {});
    apply(&mut world, invited(1)).unwrap();
    assert_eq!(
        apply(&mut world, invited(2)),
        Err(AccessRefusal::HasOtherKey {}.into()),
        "guard invited_impostor"
    );
    apply(&mut world, AccessChange::Invite { secret: hash(7), for_masters: false }).unwrap();
    apply(&mut world, AccessChange::Revoke { uuid: OTHER }).unwrap();
    assert_eq!(access::invitation(&world.memory, hash(7)), Ok(None), "its old invitation has ended");
    assert_eq!(apply(&mut world, invited(1)), Err(AccessRefusal::Revoked {}.into()));
    apply(&mut world, invited(2)).unwrap();
}

#[test]
fn renewal_forgets_only_keys_that_were_revoked_before() {
    let mut world = prepared();
    for change in [
        note_key(LISTED, 1, KeyProof::Invitation {}),
        note_key(OTHER, 2, KeyProof::Invitation {}),
        AccessChange::Revoke { uuid: LISTED },
        AccessChange::AddAuthority { authority: authority(2) },
        AccessChange::Revoke { uuid: OTHER },
        AccessChange::AddAuthority { authority: authority(3) },
        AccessChange::DropOldAuthority { pass_root: SecretBytes(vec![4]) },
        AccessChange::DropOldAuthority { pass_root: SecretBytes(vec![5]) },
    ] {
        apply(&mut world, change).unwrap();
    }
    let settings = access::settings(&world.memory).unwrap().unwrap();
    assert_eq!((settings.authorities, settings.pass_root.0), (vec![authority(2)], vec![4]));
    assert_eq!(access::revoked_keys(&world.memory), Ok(vec![hash(2)]));
}

fn invite_both(world: &mut World) {
    for (number, for_masters) in [(1, true), (2, false)] {
        apply(world, AccessChange::Invite { secret: hash(number), for_masters }).unwrap();
    }
}
/// Whether the invitations for masters and for chunkservers are valid.
fn invited(world: &World) -> [bool; 2] {
    [1, 2].map(|number| access::invitation(&world.memory, hash(number)).unwrap().is_some())
}

#[test]
fn ca_rotation_ends_invitations_from_its_version_on() {
    for (level, are_kept) in [("level 8", true), ("level 9", false)] {
        let mut world = prepared();
        world.line(level);
        invite_both(&mut world);
        apply(&mut world, AccessChange::AddAuthority { authority: authority(2) }).unwrap();
        assert_eq!(invited(&world), [are_kept, true]);
        invite_both(&mut world);
        apply(&mut world, AccessChange::DropOldAuthority { pass_root: SecretBytes(vec![4]) }).unwrap();
        assert_eq!(invited(&world), [are_kept; 2]);
    }
}

#[test]
fn ended_invitation_leaves_no_certificate_behind() {
    let mut world = prepared();
    invite_both(&mut world);
    // Of these two, only the first has registered.
    apply(&mut world, note_key(OTHER, 4, KeyProof::Invitation {})).unwrap();
    apply(&mut world, note_key(Uuid::from_bytes([0x55; 16]), 5, KeyProof::Invitation {})).unwrap();
    assert_eq!(apply(&mut world, AccessChange::EndInvitations {}), Err(Rejected::TooEarly {}));
    world.line("level 9");
    apply(&mut world, AccessChange::EndInvitations {}).unwrap();
    assert_eq!((invited(&world), access::revoked_keys(&world.memory)), ([false; 2], Ok(vec![hash(5)])));
}

#[test]
fn user_lacks_a_new_ca_until_it_confirms() {
    let mut world = prepared();
    let lacking = |world: &World, number| {
        ca_rotation::unconfirmed_users(&world.memory, authority(number).fingerprint(), 1).unwrap()
    };
    let confirm = |token, number| AccessChange::ConfirmAuthority {
        token: hash(token),
        authority: authority(number).fingerprint(),
    };
    apply(&mut world, put_user(1, false)).unwrap();
    apply(&mut world, AccessChange::AddAuthority { authority: authority(2) }).unwrap();
    assert_eq!(apply(&mut world, confirm(1, 2)), Err(Rejected::TooEarly {}));
    world.line("level 9");
    for useless in [confirm(9, 2), confirm(1, 1)] {
        apply(&mut world, useless).unwrap();
        assert_eq!(lacking(&world, 2), ["al"]);
    }
    apply(&mut world, confirm(1, 2)).unwrap();
    assert!(lacking(&world, 2).is_empty());

    apply(&mut world, AccessChange::DropOldAuthority { pass_root: SecretBytes(vec![4]) }).unwrap();
    apply(&mut world, AccessChange::AddAuthority { authority: authority(3) }).unwrap();
    assert_eq!(lacking(&world, 3), ["al"]);
    apply(&mut world, put_user(2, true)).unwrap();
    let rows = |world: &World| world.memory.scan(Table::System, &[0x0d, 4], &[0x0d, 5], usize::MAX);
    let row = [&[1][..], &authority(3).fingerprint().0].concat();
    assert_eq!(rows(&world), [(b"\x0d\x04al".to_vec(), row)], "a new token has the new CA");
    apply(&mut world, AccessChange::RemoveUser { name: "al".to_owned() }).unwrap();
    assert!(rows(&world).is_empty());
}

#[test]
fn invitations_end_after_a_day_and_are_limited() {
    let mut world = prepared();
    let count = |world: &World| world.memory.scan(Table::System, &[0x34], &[0x35], usize::MAX).len();
    for number in 0..300_u32 {
        world.now += 1;
        let secret = Fingerprint::of(&number.to_be_bytes());
        apply(&mut world, AccessChange::Invite { secret, for_masters: false }).unwrap();
        assert!(access::invitation(&world.memory, secret).unwrap().is_some());
    }
    assert_eq!(count(&world), 256);
    world.now += 24 * 3_600_000;
    apply(&mut world, AccessChange::Invite { secret: hash(1), for_masters: true }).unwrap();
    assert_eq!(count(&world), 1);
}

#[test]
fn changes_and_rows_of_access_keep_their_golden_bytes() {
    let changes = [
        prepare(),
        AccessChange::SetClosed { is_closed: true, open_metrics: false },
        AccessChange::SetPlainData { is_plain: true },
        AccessChange::RaisePassEpoch { by: 3 },
        AccessChange::AddAuthority { authority: authority(2) },
        AccessChange::DropOldAuthority { pass_root: SecretBytes(vec![0x78]) },
        put_user(1, true),
        AccessChange::RemoveUser { name: "bo".to_owned() },
        AccessChange::Invite { secret: hash(2), for_masters: true },
        note_key(LISTED, 3, KeyProof::Certificate {}),
        AccessChange::Revoke { uuid: OTHER },
        AccessChange::ConfirmAuthority { token: hash(1), authority: hash(2) },
        AccessChange::EndInvitations {},
        renew(Some(9)),
        AccessChange::UpdateUser { user: User { is_disabled: true, ..monitor() } },
        set_disabled(true),
        AccessChange::SetShareLinks { is_on: true },
    ];
    let mut text = golden_enum(AccessChange::TAGS, &changes, AccessChange::tag);
    let mut world = prepared();
    for change in changes {
        assert!(
            !format!("{change} {change:?}").contains("119") && !format!("{change:?}").contains("120"),
            "a key shows"
        );
        apply(&mut world, change).ok();
    }
    for (from, until) in [(0x0d, 0x0e), (0x31, 0x35)] {
        for (key, row) in world.memory.scan(Table::System, &[from], &[until], usize::MAX) {
            text += &format!("{} {}\n", hex(&key), hex(&row));
        }
    }
    expect![[r#"
        Prepare              0101010101770178000101010101010101010101010101010101
        SetClosed            01020100
        SetPlainData         010301
        RaisePassEpoch       010403
        AddAuthority         010501020177
        DropOldAuthority     01060178
        PutUser              01070002616c05e80764010500010101010101010101010101010101010101010101010101010101010101010101
        RemoveUser           010802626f
        Invite               0109020202020202020202020202020202020202020202020202020202020202020201
        NoteKey              010a01010101010101010101010101010101030303030303030303030303030303030303030303030303030303030303030303
        Revoke               010b02020202020202020202020202020202
        ConfirmAuthority     010c01010101010101010101010101010101010101010101010101010101010101010202020202020202020202020202020202020202020202020202020202020202
        EndInvitations       010d
        RenewUser            010e02616c0109
        UpdateUser           010f0002616c8205e80764010500
        SetDisabled          011002616c01
        SetShareLinks        011101
        0d 0117010001010102017700017806
        0d01 0100
        0d02 01010101010101010101010101010101010101010101010101010101010101010101
        31616c 011302616c05e807640105000101010101010101010101010101010101010101010101010101010101010101
        320101010101010101010101010101010101010101010101010101010101010101 0102616c
        3301010101010101010101010101010101 01010303030303030303030303030303030303030303030303030303030303030303
        340202020202020202020202020202020202020202020202020202020202020202 010180b89929
    "#]].assert_eq(&text);
}

#[test]
fn token_belongs_to_one_user() {
    let mut world = prepared();
    apply(&mut world, put_user(1, false)).unwrap();
    let user = User { name: "bo".to_owned(), ..access::user(&world.memory, "al").unwrap().unwrap().user };
    let second = AccessChange::PutUser { user, token: hash(1), replace: false };
    assert_eq!(apply(&mut world, second), Err(AccessRefusal::TokenInUse {}.into()));
}

#[test]
fn each_closing_decides_whether_metrics_are_open() {
    let mut world = prepared();
    for open_metrics in [true, false] {
        apply(&mut world, AccessChange::SetClosed { is_closed: true, open_metrics }).unwrap();
        assert_eq!(access::settings(&world.memory).unwrap().unwrap().open_metrics, open_metrics);
    }
}

#[test]
fn renewal_changes_only_the_date_and_needs_its_version() {
    let mut world = prepared();
    apply(&mut world, put_user(1, false)).unwrap();
    let stored = |world: &World| access::user(&world.memory, "al").unwrap().unwrap();
    let mut row = stored(&world);
    assert_eq!(apply(&mut world, renew(Some(9))), Err(Rejected::TooEarly {}));
    world.line("level 18");
    for expires_ms in [None, Some(9)] {
        apply(&mut world, renew(expires_ms)).unwrap();
        row.user.expires = expires_ms.map(UnixMs::from_raw);
        assert_eq!(stored(&world), row);
    }

    let user = User { id: 3, ..row.user.clone() };
    assert_eq!(hex(&encode(&user)), "010302616c810905e80764010500");
    assert_eq!(decode(&encode(&user)), Ok(user.clone()));
    let news = RootNews::Users { after: String::new(), is_last: true, users: vec![row] };
    for command in [
        Command::ChangeAccess { change: renew(None) },
        Command::ChangeAccess { change: AccessChange::PutUser { user, token: hash(1), replace: true } },
        Command::FollowRoot { position: RootPosition::default(), news },
    ] {
        assert_eq!(command.required_level(), 18);
    }
}

#[test]
fn disabled_user_stays_disabled_until_it_is_enabled() {
    let mut world = prepared();
    apply(&mut world, put_user(1, false)).unwrap();
    assert_eq!(apply(&mut world, set_disabled(true)), Err(Rejected::TooEarly {}));
    world.line("level 22");
    let stored = |world: &World| access::user(&world.memory, "al").unwrap().unwrap().user;
    let first = stored(&world);
    apply(&mut world, set_disabled(true)).unwrap();
    assert_ne!(stored(&world).id, first.id, "its sessions have ended");
    for change in [put_user(2, true), renew(None), AccessChange::UpdateUser { user: monitor() }] {
        apply(&mut world, change.clone()).unwrap();
        assert!(stored(&world).is_disabled, "{change}");
        assert_eq!(access::monitors(&world.memory), Ok(gfs_proto::access::Monitors::default()));
    }
    apply(&mut world, set_disabled(false)).unwrap();
    assert!(!stored(&world).is_disabled);
}

#[test]
fn changed_user_keeps_its_token_but_not_its_sessions() {
    let mut world = prepared();
    world.line("level 22");
    apply(&mut world, put_user(1, false)).unwrap();
    let mut update = |user| {
        apply(&mut world, AccessChange::UpdateUser { user })?;
        Ok(access::user_with_token(&world.memory, hash(1))?.unwrap().id)
    };
    let first = update(monitor());
    assert_eq!(update(User { expires: Some(UnixMs::from_raw(9)), ..monitor() }), first);
    assert!(update(User { groups: Vec::new(), ..monitor() }).unwrap() > first.unwrap());
    let other_kind = Rejected::from(AccessRefusal::OtherKind { name: "al".to_owned() });
    assert_eq!(update(User { kind: UserKind::Admin, ..monitor() }), Err(other_kind));
}
