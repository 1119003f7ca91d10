//! Tests of how a client renews locations and leases in the background.

use bytes::Bytes;
use tokio::time::sleep;

use super::*;

const ELECTION: Duration = Duration::from_millis(200);

fn is_chunk_lookup(call: &str) -> bool {
    call.contains("find_lease") || call.contains("locate")
}

fn count_chunk_lookups(fake: &Fake) -> usize {
    fake.with(|cluster| cluster.log.iter().filter(|call| is_chunk_lookup(call)).count())
}

#[tokio::test(start_paused = true)]
async fn chunk_in_use_never_waits_for_a_master() {
    for writes in [false, true] {
        let (fake, client) = start().await;
        let file = client.create("/a", 0).await.unwrap();
        file.write_at(0, Bytes::from_static(b"a")).await.unwrap();
        fake.with(|cluster| cluster.log.clear());
        fake.judge(|call, _| if is_chunk_lookup(call) { Verdict::Late(ELECTION) } else { Verdict::Go });
        for _ in 0..15 {
            sleep(Duration::from_secs(20)).await;
            let began = Instant::now();
            if writes {
                file.write_at(0, Bytes::from_static(b"a")).await.unwrap();
            }
            assert_eq!(file.read_at(0, 1).await.unwrap(), "a");
            assert!(began.elapsed() < ELECTION, "{:?}", began.elapsed());
        }
        assert_eq!(count_chunk_lookups(&fake), 7, "every second use is in the entry's last 30 s");
        sleep(Duration::from_secs(300)).await;
        assert_eq!(count_chunk_lookups(&fake), 7, "an idle entry is not renewed");
    }
}

#[tokio::test(start_paused = true)]
async fn lease_of_a_deleted_file_is_not_renewed() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    file.write_at(0, Bytes::from_static(b"a")).await.unwrap();
    sleep(Duration::from_secs(40)).await;
    file.write_at(0, Bytes::from_static(b"a")).await.unwrap();
    fake.with(|cluster| cluster.files.clear());
    sleep(Duration::from_secs(21)).await;
    let outcome = file.write_at(0, Bytes::from_static(b"a")).await;
    assert!(matches!(outcome, Err(Error::NotFound { .. })), "{outcome:?}");
}
