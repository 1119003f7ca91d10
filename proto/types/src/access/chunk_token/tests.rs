//! What a chunk access token allows, and what it does not.

use super::check::REMEMBERED_MAX;
use super::*;
use crate::access::server_chunk_token_key;
use crate::frame::{Frame, Head, Kind};

const ROOT: [u8; 32] = [7; 32];
const SERVER: ServerId = ServerId::from_raw(1);
const CHALLENGE: Challenge = Challenge([9; 16]);
const TERMS: Terms = Terms {
    epoch: 10,
    handle: ChunkHandle::from_raw(5),
    version: ChunkVersion::from_raw(3),
    right: Right::ReadAndWrite,
};

fn replica(server: u64) -> pb::Replica {
    pb::Replica { server, address: format!("s{server}:1"), rack: String::new() }
}

fn issue(terms: Terms) -> Vec<pb::Pass> {
    ChunkTokenIssuer::new(&ROOT).issue(terms, &[1, 2, 3].map(replica), pb::Transport::Tls)
}

fn head(kind: Kind) -> Head {
    Head { length: 1, ..Head::new(kind, 1).of_chunk(TERMS.handle, TERMS.version) }
}

fn showing(terms: Terms, mut frame: Frame) -> Frame {
    frame.meta = ChunkTokens::from(issue(terms)).for_server(SERVER).unwrap().add_to(&frame.meta, CHALLENGE);
    frame
}

fn admits(terms: Terms, head: Head, meta: &impl Message) -> bool {
    let frame = showing(terms, Frame::new(head, meta));
    ChunkTokenChecker::new(CHALLENGE).admits(&frame, &server_chunk_token_key(&ROOT, SERVER), TERMS.epoch)
}

#[test]
fn chunk_token_encoding_is_stable() {
    let shown = showing(TERMS, Frame::new(head(Kind::Read), &())).meta;
    let hex = gfs_fuzz::hex(&shown);
    expect_test::expect!["7a390a000000000000000500000000000000030000000000000003a5dc04b868833f43665608ecf78a5cceebde13be2955e86d3b6250d130b23244"].assert_eq(&hex);
}

#[test]
fn each_right_allows_only_its_kinds_of_frames() {
    use Kind::{Append, Draft, DraftPart, Outcome, Push, Read, Write};
    for right in Right::ALL {
        let expected: &[Kind] = match right {
            Right::Read => &[Read],
            Right::Write => &[Push, Write, Append, Outcome],
            Right::ReadAndWrite => &[Push, Write, Append, Read, Outcome],
            Right::Draft => &[Draft, DraftPart],
        };
        let terms = Terms { right, ..TERMS };
        let allowed: Vec<Kind> =
            Kind::ALL.into_iter().filter(|kind| admits(terms, head(*kind), &())).collect();
        assert_eq!(allowed, expected, "{right:?}");
    }
}

#[test]
fn chunk_token_does_not_reach_later_versions() {
    let at =
        |kind, version| admits(TERMS, Head { version: ChunkVersion::from_raw(version), ..head(kind) }, &());
    assert_eq!([2, 3, 4].map(|version| at(Kind::Read, version)), [true, true, false]);
    for kind in [Kind::Write, Kind::Append, Kind::Outcome] {
        assert_eq!([2, 3, 4].map(|version| at(kind, version)), [false, true, false], "{kind:?}");
    }
}

#[test]
fn data_is_forwarded_only_to_the_named_addresses() {
    let moved = pb::Replica { address: "elsewhere:1".into(), ..replica(3) };
    for (others, is_allowed) in [
        (vec![], true),
        (vec![replica(2), replica(3)], true),
        (vec![replica(3), replica(2)], true),
        (vec![replica(2), moved], false),
        (vec![replica(2), replica(3), replica(4)], false),
        (vec![replica(2), replica(3), replica(2)], false),
        (vec![replica(1), replica(2)], false),
    ] {
        let push = pb::PushMeta { chain: others.clone(), ..Default::default() };
        assert_eq!(admits(TERMS, head(Kind::Push), &push), is_allowed, "{push:?}");
        let (draft, terms) = (pb::DraftMeta { others }, Terms { right: Right::Draft, ..TERMS });
        assert_eq!(admits(terms, head(Kind::Draft), &draft), is_allowed, "{draft:?}");
        assert_eq!(admits(terms, head(Kind::DraftPart), &push), is_allowed, "{push:?}");
    }
}

#[test]
fn remembered_chunk_token_ends_with_its_epoch_or_key() {
    let (mut checker, key) = (ChunkTokenChecker::new(CHALLENGE), server_chunk_token_key(&ROOT, SERVER));
    let frame = showing(TERMS, Frame::new(head(Kind::Read), &()));
    assert!(checker.admits(&frame, &key, 0) && checker.admits(&frame, &key, TERMS.epoch));
    assert!(!checker.admits(&frame, &key, TERMS.epoch + 1));
    assert!(!checker.admits(&frame, &server_chunk_token_key(&[8; 32], SERVER), 0));
    for epoch in 0..3 * REMEMBERED_MAX as u64 {
        assert!(checker.admits(
            &showing(Terms { epoch, ..TERMS }, Frame::new(head(Kind::Read), &())),
            &key,
            0
        ));
        assert!(checker.genuine.len() <= REMEMBERED_MAX);
    }
}

#[test]
fn no_bit_of_a_shown_chunk_token_can_be_changed() {
    let (mut checker, key) = (ChunkTokenChecker::new(CHALLENGE), server_chunk_token_key(&ROOT, SERVER));
    let frame = showing(TERMS, Frame::new(head(Kind::Read), &()));
    assert!(checker.admits(&frame, &key, 0));
    for bit in 0..8 * frame.meta.len() {
        let mut meta = frame.meta.to_vec();
        meta[bit / 8] ^= 1 << (bit % 8);
        assert!(!checker.admits(&Frame { meta: meta.into(), ..frame.clone() }, &key, 0), "bit {bit}");
    }
}

#[test]
fn receipt_names_the_user_the_draft_and_its_servers() {
    let issuer = ChunkTokenIssuer::new(&ROOT);
    let receipt = issuer.receipt(1, TERMS.handle, &[1, 2]);
    assert!(issuer.is_receipt(&receipt, 1, TERMS.handle, &[1, 2]));
    assert!(!issuer.is_receipt(&receipt, 2, TERMS.handle, &[1, 2]));
    assert!(!issuer.is_receipt(&receipt, 1, ChunkHandle::from_raw(6), &[1, 2]));
    assert!(!issuer.is_receipt(&receipt, 1, TERMS.handle, &[1]));
    assert!(!issuer.is_receipt(&[], 1, TERMS.handle, &[1, 2]));
    assert!(!ChunkTokenIssuer::new(&[8; 32]).is_receipt(&receipt, 1, TERMS.handle, &[1, 2]));
}

#[test]
fn key_of_a_chunk_token_is_not_printed() {
    let terms = "Terms { epoch: 10, handle: c5, version: v3, right: ReadAndWrite }";
    assert_eq!(format!("{:?}", issue(TERMS)[0]), format!("Pass(Some({terms}) on s1)"));
}
