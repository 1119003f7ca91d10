//! A volume copies the root group's users, chunkservers and settings.

use gfs_proto::access::{Fingerprint, User, UserKind};
use gfs_proto::id::{ServerId, Uuid};

use super::*;
use crate::admin::access;
use crate::admin::own_volume::has_rows_of;
use crate::lookup::{read, volumes};
use crate::schema::access::UserRow;
use crate::schema::volumes::{RootNews, RootPosition, SharedHashes, SharedSettings, VolumeRefusal};
use crate::{Framed, Server, ServerPlans};

const HASHES: SharedHashes = SharedHashes { users: Fingerprint([1; 32]), settings: Fingerprint([2; 32]) };

fn user(name: &str, token: u8, kind: UserKind) -> UserRow {
    let user = User {
        id: 700 + u64::from(token),
        name: name.to_owned(),
        kind,
        uid: 5,
        gid: 5,
        groups: vec![],
        root: false,
        confinement: None,
        expires: None,
        is_disabled: false,
    };
    UserRow { user, token: Fingerprint([token; 32]) }
}

fn page(after: &str, is_last: bool, users: &[UserRow]) -> RootNews {
    RootNews::Users { after: after.to_owned(), is_last, users: users.to_vec() }
}

fn follow(volume: &mut World, [term, index]: [u64; 2], news: RootNews) -> Result<Applied, Rejected> {
    volume.run(Command::FollowRoot { position: RootPosition { term, index }, news })
}

#[test]
fn users_keep_their_ids_and_pages_remove_the_others() {
    let mut volume = root_group().add_volume(1, "/v");
    let [ann, bob, eve] =
        [user("ann", 1, UserKind::User), user("bob", 2, UserKind::Monitor), user("eve", 3, UserKind::Admin)];
    follow(&mut volume, [1, 1], page("", true, &[ann.clone(), bob, eve.clone()])).unwrap();
    assert_eq!(access::monitor_tokens(&volume.memory).unwrap().len(), 1);

    // Cat has the token that Eve had; only the second page removes Eve.
    let (cat, dan) = (user("cat", 3, UserKind::User), user("dan", 4, UserKind::User));
    let first = page("", false, &[ann.clone(), cat.clone()]);
    assert_eq!(has_rows_of(&volume.memory, &first), Ok(false));
    follow(&mut volume, [1, 2], first.clone()).unwrap();
    assert_eq!(has_rows_of(&volume.memory, &first), Ok(true));
    follow(&mut volume, [1, 2], page("cat", true, std::slice::from_ref(&dan))).unwrap();
    assert_eq!(access::user_rows(&volume.memory, "", 9).unwrap(), [ann, cat, dan]);
    assert_eq!(access::monitor_tokens(&volume.memory).unwrap(), []);
}

#[test]
fn news_of_an_older_leader_brings_back_no_user() {
    let mut volume = root_group().add_volume(1, "/v");
    follow(&mut volume, [2, 5], page("", true, &[])).unwrap();
    for position in [[1, 9], [2, 4]] {
        let answer = follow(&mut volume, position, page("", true, &[user("ann", 1, UserKind::User)]));
        assert_eq!(answer, Err(VolumeRefusal::OldNews {}.into()));
    }
    follow(&mut volume, [3, 1], page("", true, &[])).unwrap();
}

#[test]
fn date_of_the_update_needs_all_rows() {
    let mut volume = root_group().add_volume(1, "/v");
    let contact = |may_serve| RootNews::Contact { root_masters: Vec::new(), hashes: HASHES, may_serve };
    let settings =
        SharedSettings { access: None, revoked: vec![], min_replicas: 1, lost_after_ms: 8, repair_rate: 9 };
    let mut date_after = |news| {
        volume.now += 1;
        follow(&mut volume, [1, 1], news).unwrap();
        volumes::own_volume(&volume.memory).unwrap().unwrap().updated_at.raw()
    };
    assert_eq!(date_after(contact(true)), 0, "no rows yet");
    assert_eq!(date_after(RootNews::Settings { settings, hashes: HASHES }), 0);
    assert_eq!(date_after(contact(false)), 0, "the root group has not committed that it serves");
    assert_eq!(date_after(contact(true)), 4);
    assert_eq!(date_after(page("", true, &[])), 4);
    assert_eq!(date_after(contact(true)), 4, "the next update is unfinished");
    assert_eq!((read::min_replicas(&volume.memory), read::repair_rate(&volume.memory)), (Ok(1), Ok(9)));
}

#[test]
fn chunkservers_keep_the_ids_of_the_root_group() {
    let mut volume = root_group().add_volume(1, "/v");
    let plans = ServerPlans { drains: true, maintenance_until: None };
    let server = |id| Server {
        server: ServerId::from_raw(id),
        uuid: Uuid::from_bytes([u8::try_from(100 + id).unwrap(); 16]),
        address: "s:1".to_owned(),
        rack: String::new(),
        plans,
    };
    follow(&mut volume, [1, 1], RootNews::Servers { servers: vec![Framed(server(2)), Framed(server(9))] })
        .unwrap();
    assert_eq!(read::server_by_uuid(&volume.memory, server(9).uuid), Ok(Some(server(9))));
    assert_eq!(read::servers(&volume.memory).unwrap().len(), 5, "chunks may name the others");
}
