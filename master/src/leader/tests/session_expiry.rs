//! Tests of the expiry of sessions.

use gfs_proto::time::UnixMs;
use gfs_state::lookup::read;

use super::*;

#[tokio::test(start_paused = true)]
async fn one_tick_proposes_several_commands_to_expire_sessions() {
    let stage = Stage::new(0);
    for opened in 0..1000_u128 {
        stage.propose(Command::OpenSession { nonce: opened.to_be_bytes() }).unwrap();
    }
    let open = || read::counters(&*stage.view()).unwrap().sessions;
    assert_eq!(open(), 1000);
    let duties = stage.duties();
    // All sessions have expired, by the leader's clock and by the date in the state.
    stage.log.set_now(UnixMs::from_raw(10_000));
    for _ in 0..2 {
        duties.expire_trash_sessions_and_plans().await.unwrap();
    }
    assert_eq!(open(), 0);
}

#[tokio::test(start_paused = true)]
async fn expiry_stops_when_the_next_tick_is_due() {
    let stage = Stage::new(0);
    for opened in 0..300_u128 {
        stage.propose(Command::OpenSession { nonce: opened.to_be_bytes() }).unwrap();
    }
    let duties = stage.duties();
    stage.log.set_now(UnixMs::from_raw(10_000));
    // The log is so slow that two commands fill the period.
    stage.log.set_delay(Duration::from_millis(600));
    let begun = stage.now();
    duties.expire_trash_sessions_and_plans().await.unwrap();
    let took = stage.now().since(begun);
    assert!((Duration::from_millis(1200)..Duration::from_millis(1300)).contains(&took), "{took:?}");
    assert_eq!(read::counters(&*stage.view()).unwrap().sessions, 300 - 2 * 64);
}
