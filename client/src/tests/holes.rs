//! Tests of files with holes: parts without data, which read as zeros.

use bytes::Bytes;

use super::*;
use crate::UploadOptions;

#[tokio::test(start_paused = true)]
async fn holes_are_stored_without_being_sent() {
    let (fake, client) = start().await;
    let (unit, chunk) = (UNIT as u64, u64::from(CHUNK_BYTES));
    let length = chunk + 2 * unit;
    for holes in [
        vec![0..unit, unit..length],
        vec![100..chunk + 5, chunk + 9..length - 1],
        vec![0..unit + 5, 2 * unit..chunk, chunk + 10..length - 10],
    ] {
        let mut expected = pattern(usize::try_from(length).unwrap());
        let mut data = Vec::new();
        let mut at = 0;
        for hole in &holes {
            let [start, end] = [hole.start, hole.end].map(|at| usize::try_from(at).unwrap());
            data.extend_from_slice(&expected[at..start]);
            expected[start..end].fill(0);
            at = end;
        }
        data.extend_from_slice(&expected[at..]);
        fake.with(|cluster| cluster.log.clear());
        let options = UploadOptions::new().replace(true).holes(holes.clone());
        let stored = client.upload(&data[..], "/a", options, |_| {}).await.unwrap();
        assert_eq!(stored.length, Some(length), "{holes:?}");
        assert!(fake.with(|cluster| cluster.content("/a")) == expected, "{holes:?}");
        let mut back = Vec::new();
        client.get("/a", &mut back, |_| {}).await.unwrap();
        assert!(back == expected, "{holes:?}");
        let sent: u64 = fake.with(|cluster| {
            let bytes = |call: &String| call.rsplit_once('+')?.1.parse::<u64>().ok();
            cluster.calls(" write ").iter().filter_map(bytes).sum()
        });
        let is_sent = sent == data.len() as u64 || sent == data.len() as u64 + 1;
        assert!(is_sent, "{holes:?}: {sent} of {} bytes", data.len());
    }
}

#[tokio::test(start_paused = true)]
async fn long_hole_is_added_and_listed_in_few_round_trips() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    // Each answer is a little later than the one before, so that the requests stay in order.
    let mut delay = Duration::from_secs(1);
    fake.judge(move |call, _| match call.contains("add_chunk") {
        true => {
            delay += Duration::from_millis(2);
            Verdict::Late(delay)
        }
        false => Verdict::Go,
    });
    let began = Instant::now();
    file.write_at(40 * u64::from(CHUNK_BYTES), Bytes::from_static(b"x")).await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
    fake.with(|cluster| cluster.log.clear());
    assert_eq!(file.chunks().await.unwrap().len(), 41);
    assert_eq!(fake.with(|cluster| cluster.calls(" locate").len()), 1);
}

#[tokio::test(start_paused = true)]
async fn long_hole_is_completed_after_requests_out_of_order() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    fake.once("add_chunk 3 ", Verdict::Late(Duration::from_millis(100)));
    file.write_at(300 * u64::from(CHUNK_BYTES), Bytes::from_static(b"x")).await.unwrap();
    assert_eq!(file.chunks().await.unwrap().len(), 301);
}
