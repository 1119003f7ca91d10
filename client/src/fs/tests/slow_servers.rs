//! Tests of reads while chunkservers are slow.

use std::time::Duration;

use gfs_types::id::ChunkIndex;
use tokio::time::{Instant, sleep};

use crate::chunk::read_failover::{Piece, wait_for_piece};
use crate::fake::{Fake, Verdict};
use crate::fs::{Cause, File, Gfs};
use crate::values::client_options::Options;

const MS: Duration = Duration::from_millis(1);
const STALL: Verdict = Verdict::Late(Duration::from_millis(300));

/// A client on the host of s1 that knows the usual latency of reading `/a`.
async fn start_reading(content: &[u8]) -> (Fake, Gfs, File) {
    let fake = Fake::start();
    let fs = Gfs { client: fake.client(Options { host: Some("s1".into()), ..Options::default() }).await };
    fs.write("/a", content.to_vec()).await.unwrap();
    for _ in 0..8 {
        fs.read("/a").await.unwrap();
    }
    let file = fs.open("/a").await.unwrap();
    file.len().await.unwrap();
    fake.with(|cluster| cluster.log.clear());
    (fake, fs, file)
}

/// Sets the verdicts for the next reads, whichever servers get them.
fn answer_reads(fake: &Fake, verdicts: Vec<Verdict>) {
    let mut verdicts = verdicts.into_iter();
    fake.judge(move |call, _| match call.contains(" read ") {
        true => verdicts.next().unwrap_or(Verdict::Go),
        false => Verdict::Go,
    });
}

fn stall_local_server(fake: &Fake) {
    fake.judge(|call, _| if call.starts_with("s1 read ") { STALL } else { Verdict::Go });
}

fn count_calls(fake: &Fake, name: &str) -> usize {
    fake.with(|cluster| cluster.calls(name).len())
}

async fn time_read(file: &File) -> Duration {
    let began = Instant::now();
    assert_eq!(file.read_at(0, 3).await.unwrap(), "abc");
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn stalling_server_is_read_last_until_it_recovers() {
    let (fake, fs, file) = start_reading(b"abc").await;
    stall_local_server(&fake);
    for _ in 0..200 {
        assert!(time_read(&file).await < 5 * MS);
        sleep(20 * MS).await;
    }
    assert_eq!(count_calls(&fake, "s1 read "), 1);
    answer_reads(&fake, Vec::new());
    sleep(Duration::from_secs(31)).await;
    for _ in 0..100 {
        time_read(&file).await;
    }
    assert_eq!(count_calls(&fake, "s1 read "), 101);
    assert_eq!((fs.read_counts().hedges, fs.read_counts().hedges_won), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn whole_files_and_streams_do_not_wait_for_a_stall() {
    for numbers in [4_000_u32, 50_000, 3 << 18] {
        let content: Vec<u8> = (0..numbers).flat_map(u32::to_le_bytes).collect();
        let (fake, fs, _file) = start_reading(&content).await;
        stall_local_server(&fake);
        let began = Instant::now();
        assert!(fs.read("/a").await.unwrap() == content);
        assert!(began.elapsed() < 30 * MS, "{:?} for {} bytes", began.elapsed(), content.len());
    }
}

#[tokio::test(start_paused = true)]
async fn overload_causes_few_extra_requests() {
    let (fake, _fs, file) = start_reading(b"abc").await;
    // The median stays low, so every third answer is late.
    answer_reads(&fake, [STALL, Verdict::Go, Verdict::Go].into_iter().cycle().take(3000).collect());
    for _ in 0..1000 {
        time_read(&file).await;
    }
    let requests = count_calls(&fake, " read ");
    assert!((1001..=1050).contains(&requests), "{requests}");
}

#[tokio::test(start_paused = true)]
async fn failure_of_one_request_does_not_end_the_others() {
    let busy = || Verdict::Refuse(Cause::Busy { what: "the disk".into() });
    for (verdicts, ms) in [
        (vec![STALL, busy(), busy()], 300..310),
        (vec![STALL, busy()], 1..10),
        (vec![busy(), STALL], 1..10),
        (vec![Verdict::Silence, Verdict::Silence], 1..10),
    ] {
        let (fake, _fs, file) = start_reading(b"abc").await;
        answer_reads(&fake, verdicts);
        let took = time_read(&file).await;
        assert!(ms.contains(&took.as_millis()), "{took:?} instead of {ms:?} ms");
        assert_eq!(count_calls(&fake, " read "), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn hedge_that_lacks_acknowledged_data_does_not_win() {
    let (fake, fs, file) = start_reading(b"abc").await;
    stall_local_server(&fake);
    let set_content = |bytes: &[u8]| {
        fake.with(|cluster| cluster.chunks.values_mut().for_each(|chunk| chunk.bytes = bytes.to_vec()));
    };
    file.write_at(0, b"abc".to_vec()).await.unwrap();
    set_content(b"a");
    let restore = async {
        sleep(200 * MS).await;
        set_content(b"abc");
    };
    tokio::join!(time_read(&file), restore);
    assert_eq!((fs.read_counts().hedges, fs.read_counts().hedges_won), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn cancelled_read_sends_no_hedge() {
    let (fake, _fs, file) = start_reading(b"abc").await;
    answer_reads(&fake, vec![STALL; 3]);
    tokio::time::timeout(4 * MS, time_read(&file)).await.unwrap_err();
    sleep(1000 * MS).await;
    assert_eq!(count_calls(&fake, " read "), 2, "the third replica is not asked");
}

#[tokio::test(start_paused = true)]
async fn wait_for_new_data_is_not_hedged() {
    let (fake, fs, file) = start_reading(b"abc").await;
    time_read(&file).await;
    stall_local_server(&fake);
    let (core, state) = (fs.core(), &file.inner.state);
    let piece = Piece { index: ChunkIndex::from_raw(0), within: 3, length: 100 };
    let handle = core.cache.location(state.id, piece.index, core.now()).unwrap().handle;
    assert!(wait_for_piece(core, state, handle, piece).await.is_some());
    answer_reads(&fake, Vec::new());
    time_read(&file).await;
    assert_eq!((count_calls(&fake, "s1 read "), count_calls(&fake, " read ")), (3, 3));
}
