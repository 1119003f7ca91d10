//! Tests of which calls get lines, and of what the lines say.

use expect_test::expect;
use gfs_proto::access::{Subject, User, UserKind, secured_error};
use gfs_proto::time::ManualClock;
use serde_json::Value;

use super::*;

struct Fixture {
    log: AuditLog,
    clock: Arc<ManualClock>,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let clock = Arc::new(ManualClock::default());
        let config = AuditConfig { directory: dir.path().join("audit"), reads: false, headroom_bytes: 0 };
        Self { log: AuditLog::new(config, clock.clone()), clock, _dir: dir }
    }

    /// Takes the place of the writer, so that the test sees the queue.
    fn queue(&self, lines_max: usize) -> mpsc::Receiver<Message> {
        let (sender, queue) = mpsc::channel(lines_max);
        self.log.queue.set(sender).unwrap();
        queue
    }
}

fn take_lines(queue: &mut mpsc::Receiver<Message>) -> Vec<Value> {
    let parse = |message| match message {
        Message::Line(line) => serde_json::from_str(&line).unwrap(),
        Message::Flush(_) => panic!("nobody flushes"),
    };
    std::iter::from_fn(|| queue.try_recv().ok()).map(parse).collect()
}

fn call_of_ann() -> Call {
    let user = User {
        id: 7,
        name: "ann".into(),
        kind: UserKind::User,
        uid: 1,
        gid: 1,
        groups: vec![],
        root: false,
        confinement: None,
        expires: None,
        is_disabled: false,
    };
    let address = "[::ffff:10.0.0.9]:5000".parse().ok();
    Call { caller: Caller::User(user.into()), address, ..Call::default() }
}

fn change_of(path: &str) -> CallNotes {
    let subject =
        Subject { is_change: true, what: format!("mkdir {path}"), path: Some(path.into()), target: None };
    CallNotes { subject: subject.into(), index: 12.into(), ..CallNotes::default() }
}

#[tokio::test]
async fn names_can_not_fake_lines() {
    let Fixture { log, _dir, .. } = Fixture::new();
    assert!(!log.config.directory.exists());
    log.record(&call_of_ann(), Method::MasterMkdir, Audited::Always, Some(&change_of("/a\n{\"b")), None);
    let (done, is_done) = oneshot::channel();
    assert!(log.queue.get().unwrap().send(Message::Flush(done)).await.is_ok());
    is_done.await.unwrap();
    let text = std::fs::read_to_string(log.config.directory.join("0000000001.jsonl")).unwrap();
    expect![[r#"
        "user":"ann","token":7,"address":"10.0.0.9","call":"Master/Mkdir","what":"mkdir /a\n{\"b","path":"/a\n{\"b","result":"ok","index":12}
    "#]]
    .assert_eq(text.split_once(',').unwrap().1);
    assert_eq!(format_time(UnixMs::from_raw(1_798_761_599_007)), "2026-12-31T23:59:59.007Z");
}

#[test]
fn lookups_and_retries_get_lines_only_if_refused() {
    let mut fixture = Fixture::new();
    let mut queue = fixture.queue(10);
    let denied = Error::Denied { what: "no".into() };
    let elsewhere = Error::NotLeader { leader: None };
    let (nothing, change) = (CallNotes::default(), change_of("/a"));
    let mut result = |log: &AuditLog, audited, notes, error| {
        log.record(&call_of_ann(), Method::FilesLook, audited, Some(notes), error);
        take_lines(&mut queue)
            .pop()
            .map(|line| line["result"].as_str().unwrap().to_owned())
            .unwrap_or_default()
    };
    assert_eq!(result(&fixture.log, Audited::AsLookup, &nothing, None), "");
    assert_eq!(result(&fixture.log, Audited::AsLookup, &change, None), "ok");
    assert_eq!(result(&fixture.log, Audited::Never, &nothing, Some(&denied)), "refused");
    assert_eq!(result(&fixture.log, Audited::Always, &nothing, Some(&elsewhere)), "");
    assert_eq!(result(&fixture.log, Audited::Always, &change, Some(&elsewhere)), "unknown");
    fixture.log.config.reads = true;
    assert_eq!(result(&fixture.log, Audited::AsLookup, &nothing, None), "ok");
    assert_eq!(result(&fixture.log, Audited::Never, &change, None), "");
}

#[test]
fn strangers_get_few_lines_and_are_counted() {
    let fixture = Fixture::new();
    let mut queue = fixture.queue(100);
    let knock = || {
        fixture.log.record(
            &Call::default(),
            Method::FilesLook,
            Audited::AsLookup,
            None,
            Some(&secured_error()),
        )
    };
    (0..1000).for_each(|_| knock());
    assert_eq!(take_lines(&mut queue).len(), STRANGER_LINES_MAX as usize);
    fixture.log.record(&Call::default(), Method::MasterMkdir, Audited::Always, Some(&change_of("/a")), None);
    assert_eq!(take_lines(&mut queue).len(), 1, "a change is never left out");
    fixture.clock.advance(STRANGER_PERIOD);
    knock();
    assert_eq!(take_lines(&mut queue)[0]["skipped"], 1000 - STRANGER_LINES_MAX);
}

#[test]
fn full_queue_loses_lines_and_holds_up_nobody() {
    let fixture = Fixture::new();
    let mut queue = fixture.queue(2);
    for _ in 0..5 {
        fixture.log.record(
            &call_of_ann(),
            Method::MasterMkdir,
            Audited::Always,
            Some(&change_of("/a")),
            None,
        );
    }
    assert_eq!(take_lines(&mut queue).len(), 2);
}
