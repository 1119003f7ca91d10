//! Where the time of operations is said to go, and which spans are kept.

use std::sync::Arc;
use std::time::Duration;

use gfs_types::id::ServerId;
use gfs_types::pb::{CallsRequest, Served};
use tokio::time::sleep;

use super::*;
use crate::Environment;

const MS: Duration = Duration::from_millis(1);

fn span_store() -> Arc<SpanStore> {
    SpanStore::new(&Environment::real())
}

fn places(span: &TrailNote) -> Vec<String> {
    let show = |it: &TimeSpent| format!("{:?} {}>{} {}", it.place(), it.at, it.peer, it.time_us / 1000);
    span.spent.iter().map(show).collect()
}

/// Calls a chunkserver over a link that takes `link` for each way.
async fn call(caller: &Arc<SpanStore>, server: u64, link: Duration, work: impl Future<Output = ()>) {
    let callee = Callee::Chunkserver(ServerId::from_raw(server));
    let call = OutgoingCall::begin(Some(caller), "Write", &callee).unwrap();
    sleep(link).await;
    let timing = Timing::of_call(&span_store(), call.trail(), "Write");
    timing.clone().scope(work).await;
    let served = timing.end();
    sleep(link).await;
    call.answered(|| served);
}

async fn wait(place: Place, time: Duration) {
    let _waiting = waiting(place);
    sleep(time).await;
}

async fn span_of(client: &Arc<SpanStore>, work: impl Future<Output = ()>) -> Option<TrailNote> {
    Timing::of_operation("put").scope(work).await;
    client.take_untold("me").pop()
}

#[tokio::test(start_paused = true)]
async fn call_that_is_stuck_leaves_one_span_with_its_place() {
    let server = span_store();
    let timing = Timing::of_call(&server, TraceId::from_raw(7), "Draft");
    timing.clone().scope(wait(Place::Queue, 200 * MS)).await;
    sleep(10_000 * MS).await;
    timing.end_stuck_at(Place::Disk, Failure::fault("replica failed"));
    drop(timing);
    let spans = server.find(&CallsRequest { trails: vec![7], ..CallsRequest::default() }, "s1");
    assert_eq!(spans.iter().map(places).collect::<Vec<_>>(), [["Disk > 10000", "Queue > 200"]]);
    assert!(spans[0].is_fault);
}

#[test]
fn ids_are_read_as_they_are_shown() {
    let id = TraceId::from_raw(0x0123_4567_89ab_cdef).unwrap();
    assert_eq!((id.to_string().as_bytes(), "0123456789ABCDEF".parse()), (&id.digits()[..], Ok(id)));
    for bad in ["", "123", "0000000000000000", "+123456789abcdef", "0123456789abcdeg", "éééééééé"] {
        assert!(bad.parse::<TraceId>().is_err(), "{bad}");
    }
}

#[test]
fn only_well_formed_traceparents_are_taken() {
    let (trace, span) = ("ab".repeat(16), "12".repeat(8));
    assert_eq!(
        Traceparent::parse(&format!("00-{trace}-{span}-01")),
        Some(Traceparent { trace: &trace, span: &span })
    );
    for bad in [
        format!("00-{trace}-{}-01", "0".repeat(16)),
        format!("00-{trace}-{span}-01-<b>"),
        format!("00-{trace}"),
    ] {
        assert_eq!(Traceparent::parse(&bad), None, "{bad}");
    }
}

#[tokio::test(start_paused = true)]
async fn client_learns_of_the_disk_behind_the_primary() {
    let client = span_store();
    let primary = async {
        let secondary = call(&client, 2, 10 * MS, wait(Place::Disk, 300 * MS));
        tokio::join!(secondary, wait(Place::Disk, 8 * MS));
    };
    let span = span_of(&client, call(&client, 1, 20 * MS, primary)).await.unwrap();
    assert_eq!(places(&span), ["Disk s2> 300", "Link >s1 40", "Link s1>s2 20", "Disk s1> 8"]);
    assert_eq!((&*span.slowest_call, span.slowest_call_us, span.calls), ("Write to s1", 360_000, 1));
}

#[tokio::test(start_paused = true)]
async fn calls_side_by_side_count_once() {
    let client = span_store();
    let work = async {
        let writes =
            (1..=100).map(|length| call(&client, 1, Duration::ZERO, wait(Place::Disk, 2 * length * MS)));
        futures::future::join_all(writes).await;
        for _ in 0..100 {
            call(&client, 2, 10 * MS, async {}).await;
        }
    };
    let span = span_of(&client, work).await.unwrap();
    assert_eq!(places(&span), ["Link >s2 1500", "ShortCalls > 500", "Disk s1> 200"]);
}

#[tokio::test(start_paused = true)]
async fn wait_in_the_socket_is_not_blamed_on_the_link() {
    let client = span_store();
    let work = async {
        let callee = Callee::Master("m:1".into());
        let call = OutgoingCall::begin(Some(&client), "Look", &callee);
        sleep(400 * MS).await;
        let before = TimeSpent::new(Place::Queue, String::new(), String::new(), 350_000);
        call.unwrap().answered(|| Some(Served { before: Some(before), ..Default::default() }));
        let _unanswered = OutgoingCall::begin(None, "Look", &callee);
        sleep(100 * MS).await;
    };
    let span = span_of(&client, work).await.unwrap();
    assert_eq!(places(&span), ["Queue m:1> 350", "Silence >m:1 100", "Link >m:1 50"]);
}

#[tokio::test(start_paused = true)]
async fn requests_behind_a_held_reader_report_its_wait() {
    let (server, mut backlog) = (span_store(), Backlog::default());
    let first = Timing::of_call(&server, TraceId::from_raw(1), "Apply");
    first.clone().scope(wait(Place::Disk, 200 * MS)).await;
    backlog.learn_from(&first);
    let mut before_next = || {
        let next = Timing::of_call(&server, TraceId::from_raw(2), "Apply");
        backlog.hand_to(&next);
        next.end().and_then(|served| served.before).map(|before| (before.place(), before.time_us))
    };
    assert_eq!(before_next(), Some((Place::Disk, 200_000)));
    sleep(100 * MS).await;
    assert_eq!(before_next(), None);
}

#[tokio::test(start_paused = true)]
async fn quick_operations_and_refusals_are_not_told() {
    let client = span_store();
    let fails = |failure| {
        let client = client.clone();
        async move {
            call(&client, 1, MS, async {}).await;
            sleep(5000 * MS).await;
            fail(failure);
        }
    };
    assert_eq!(span_of(&client, fails(Failure::refusal("not found"))).await, None);
    assert_eq!(span_of(&client, fails(Failure::fault("timeout"))).await.unwrap().error, "timeout");
}

#[tokio::test(start_paused = true)]
async fn slow_spans_outlast_the_ring_for_an_hour() {
    let server = span_store();
    let serve = |trace_id| Timing::of_call(&server, TraceId::from_raw(trace_id), "Read");
    let slow = serve(1);
    sleep(SLOW).await;
    slow.end();
    let found =
        |trace_id| server.find(&CallsRequest { trails: vec![trace_id], ..Default::default() }, "s1").len();
    assert_eq!(found(1), 1);
    (2..20_000).for_each(|trace_id| drop(serve(trace_id).end()));
    assert_eq!([1, 2, 19_999].map(found), [1, 0, 1]);
    sleep(Duration::from_secs(3601)).await;
    assert_eq!(found(1), 0);
}

#[tokio::test(start_paused = true)]
async fn one_owner_cannot_crowd_out_the_others() {
    let mut worst = Worst::default();
    worst.add(1, 5, false, "modest");
    (0..10_000).for_each(|slowness| worst.add(2, 1000 + slowness, false, "loud"));
    sleep(Duration::from_secs(60)).await;
    worst.add(2, 1, false, "later");
    let count = |name| worst.within(Duration::ZERO).filter(|span| **span == name).count();
    assert_eq!(["modest", "loud", "later"].map(count), [1, 64, 1]);
}

#[tokio::test(start_paused = true)]
async fn errors_of_an_interface_are_recent_for_five_minutes() {
    let interface = span_store();
    for failure in [Failure::fault("timeout"), Failure::refusal("not found")] {
        Timing::of_request(&interface, "read").fail(failure);
    }
    interface.count_lost_file();
    let counts = || {
        let counts = interface.request_counts();
        [counts.totals[0].count, counts.totals[0].errors, counts.recent_errors, counts.recently_lost_files]
    };
    assert_eq!(counts(), [2, 1, 1, 1]);
    sleep(Duration::from_secs(301)).await;
    assert_eq!(counts(), [2, 1, 0, 1]);
}
