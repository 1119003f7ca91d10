//! Tests of the call log's format, of what it leaves out, and of its files.

use expect_test::expect;
use gfs_types::pb;
use prost::Message;

use super::messages::strip;
use super::*;

fn record(sequence: u64) -> CallRecord {
    CallRecord { sequence, began_us: sequence, call: "Files/Look".into(), ..CallRecord::default() }
}

fn sequences(bytes: &[u8]) -> Vec<u64> {
    let mut records = Records::new(bytes);
    let items = std::iter::from_fn(|| records.next_item().unwrap());
    items
        .filter_map(|item| if let Item::Record(record) = item { Some(record.sequence) } else { None })
        .collect()
}

#[test]
fn record_keeps_its_golden_bytes() {
    let full = CallRecord {
        server: "a:1".into(),
        run: 2,
        sequence: 3,
        began_us: 4,
        took_us: 5,
        trail: 6,
        user: "u".into(),
        peer: "b:8".into(),
        call: "Write".into(),
        request: Some([10].as_slice().into()),
        reply: Some([11].as_slice().into()),
        request_bytes: 12,
        reply_bytes: 13,
        error: "E".into(),
        error_text: "e".into(),
        handle: 16,
        version: 17,
        offset: 18,
    };
    let bytes = encode(&full);
    expect!["ff474643010000003e000000f9de83fe631f3c340a03613a3110021803200428053106000000000000003a01754203623a384a05577269746552010a5a010b600c680d7201457a0165800110880111900112"].assert_eq(&gfs_fuzz::hex(&bytes));
    assert_eq!(Records::new(&bytes[..]).next_item().unwrap(), Some(Item::Record(Box::new(full))));
}

#[test]
fn torn_or_damaged_record_loses_only_itself() {
    let [first, second, third] = [1, 2, 3].map(|sequence| encode(&record(sequence)));
    for at in 0..second.len() {
        assert_eq!(sequences(&[&first, &second[..at]].concat()), [1]);
        assert_eq!(sequences(&[&first, &second[..at], &third].concat()), [1, 3], "torn at {at}");
        for bit in 0..8 {
            let mut flipped = second.clone();
            flipped[at] ^= 1 << bit;
            assert_eq!(sequences(&[&first[..], &flipped, &third].concat()), [1, 3], "flipped at {at}");
        }
    }
}

#[test]
fn chunk_tokens_and_all_bytes_are_stripped() {
    let secret = || bytes::Bytes::from_static(b"secret");
    let chunk_token = pb::Pass { server: 9, terms: secret(), key: secret(), transport: 0 };
    let extended = vec![pb::Extended { name: "user.a".into(), value: secret() }];
    let file = Some(pb::Attributes { id: 7, kind: 1, modified_ns: -2, extended, ..Default::default() });
    let chunks = vec![pb::ChunkLocation { handle: 5, passes: vec![chunk_token], ..Default::default() }];
    let mut bytes = pb::FileReply { file, rev: 3, chunks, claim: None }.encode_to_vec();
    prost::encoding::bytes::encode(99, &secret(), &mut bytes);
    let stripped = strip("FileReply", &bytes).unwrap();
    assert!(!stripped.windows(6).any(|part| part == b"secret"));
    let [request, reply] = messages_as_json(&CallRecord { reply: Some(stripped.into()), ..record(1) });
    let file = serde_json::json!({"id": 7, "kind": "FILE_KIND_FILE", "modified_ns": -2, "extended": [{"name": "user.a", "value": "6 bytes"}]});
    assert_eq!(
        (request, reply),
        (serde_json::Value::Null, serde_json::json!({"file": file, "rev": 3, "chunks": [{"handle": 5}]}))
    );
    assert_eq!(strip("FileReply", &bytes[..bytes.len() - 1]), None);
}

#[test]
fn lists_of_numbers_are_kept() {
    let files = vec![pb::PublishRequest { servers: vec![1, 300], ..Default::default() }];
    let group = pb::PublishAllRequest { request: None, files, trails: vec![5, u64::MAX] };
    let stripped = strip("PublishAllRequest", &group.encode_to_vec()).unwrap();
    assert_eq!(pb::PublishAllRequest::decode(&stripped[..]), Ok(group));
}

#[test]
fn log_keeps_its_size_and_shows_what_it_has_lost() {
    let directory = tempfile::tempdir().unwrap();
    let log = CallLog::new(directory.path(), SIZE_MIN, "a:1");
    let large = |began_us| CallRecord { began_us, error_text: "x".repeat(100_000), ..record(0) };
    // Nobody writes, so the queue overflows.
    (0..200).for_each(|number| log.add(large(number)));
    log.write_queued().unwrap().unwrap();
    log.add(large(200));
    log.write_queued().unwrap().unwrap();
    let files = std::fs::read_dir(directory.path().join(DIRECTORY)).unwrap();
    let bytes: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!((SIZE_MIN / 2..=SIZE_MIN).contains(&bytes), "{bytes}");

    let other = directory.path().join("other");
    std::fs::write(&other, [encode(&CallRecord { run: 1, ..record(190) }), b"torn".to_vec()].concat())
        .unwrap();
    let mut merged =
        MergedRecords::open(&[directory.path().into(), other, directory.path().join(DIRECTORY)]).unwrap();
    let times: Vec<u64> =
        std::iter::from_fn(|| merged.next_record().unwrap()).map(|record| record.began_us).collect();
    assert!(times.ends_with(&[189, 190, 190, 191, 200]), "{times:?}");
    assert_eq!(merged.gaps(), Gaps { lost_records: 8, damaged_bytes: 4 });
}
