//! Tests of which master a client asks next, and which masters it remembers.

use super::*;

fn channel(masters: u16) -> (MasterChannel, Vec<String>) {
    let masters: Vec<String> = (1..=masters).map(|port| format!("127.0.0.1:{port}")).collect();
    (MasterChannel::new(&Environment::real(), &masters).unwrap(), masters)
}

impl MasterChannel {
    fn picked(&self) -> String {
        self.shared.lock().pick_leader_or_next(self.environment.clock.moment()).0
    }
}

#[tokio::test]
async fn silent_master_is_not_asked_next() {
    for leader in 0..3 {
        let (channel, masters) = channel(3);
        channel.shared.lock().leader = Some(masters[leader].clone());
        let mut asked = vec![masters[leader].clone()];
        for _ in 0..2 {
            channel.note_failure_and_take_hint(asked.last().unwrap(), &Error::unavailable("no answer"));
            asked.push(channel.picked());
        }
        asked.sort();
        assert_eq!(asked, masters, "beginning with {leader}");
    }
}

#[tokio::test]
async fn silent_leader_named_by_others_is_avoided() {
    let (channel, masters) = channel(3);
    let lost = &masters[0];
    channel.note_failure_and_take_hint(lost, &Error::unavailable("no answer"));
    for _ in 0..4 {
        let asked = channel.picked();
        assert_ne!(&asked, lost);
        assert!(
            !channel.note_failure_and_take_hint(&asked, &Error::NotLeader { leader: Some(lost.clone()) })
        );
    }
    // The new leader is asked as soon as another master names it.
    let asked = channel.picked();
    let new = masters.iter().find(|master| **master != asked && *master != lost).unwrap();
    assert!(channel.note_failure_and_take_hint(&asked, &Error::NotLeader { leader: Some(new.clone()) }));
    assert_eq!(&channel.picked(), new);
}

#[tokio::test]
async fn short_deadline_does_not_mark_a_master_silent() {
    let (channel, masters) = channel(3);
    channel.shared.lock().leader = Some(masters[1].clone());
    let asked = channel.call(Duration::from_millis(30), |_| std::future::pending::<Result<()>>()).await;
    let Err(Error::DeadlineExceeded { last, .. }) = asked else { panic!("{asked:?}") };
    assert!(last.contains("ms to answer"), "{last}");
    assert_eq!((channel.picked(), channel.shared.lock().silent.is_none()), (masters[1].clone(), true));
}

#[tokio::test(start_paused = true)]
async fn call_to_a_silent_guess_ends_once_a_successor_is_known() {
    let (channel, masters) = channel(5);
    channel.remember_members(&masters);
    channel.note_failure_and_take_hint(&masters[0], &Error::unavailable("refused"));
    // The test plays the search.
    channel.shared.lock().is_searching = true;
    let (began, election) = (tokio::time::Instant::now(), Duration::from_millis(100));
    let search = async {
        tokio::time::sleep(election).await;
        channel.shared.lock().leader = Some(masters[3].clone());
        channel.successor.send_replace(Some(masters[3].clone()));
    };
    let answer_of_leader = |_| {
        let is_leader = channel.picked() == masters[3];
        async move { if is_leader { Ok(()) } else { std::future::pending().await } }
    };
    tokio::join!(channel.call(Duration::from_secs(10), answer_of_leader), search).0.unwrap();
    assert_eq!(began.elapsed(), election);
}

#[tokio::test]
async fn busy_leader_is_asked_again() {
    let (channel, masters) = channel(3);
    channel.shared.lock().leader = Some(masters[1].clone());
    channel.note_failure_and_take_hint(&masters[1], &Error::Busy { what: "the tree".into() });
    assert_eq!(channel.picked(), masters[1]);
}

#[tokio::test]
async fn other_masters_are_asked_if_a_master_is_busy() {
    let (channel, masters) = channel(3);
    let busy = Error::Busy { what: "the master, which has too many calls in flight,".into() };
    // No leader is known.
    let asked = channel.picked();
    channel.note_failure_and_take_hint(&asked, &busy);
    assert_ne!(channel.picked(), asked);
    // A remembered leader may be busy a few times.
    channel.shared.lock().leader = Some(masters[1].clone());
    for _ in 0..=BUSY_MAX {
        assert_eq!(channel.picked(), masters[1]);
        channel.note_failure_and_take_hint(&masters[1], &busy);
    }
    assert_ne!(channel.picked(), masters[1]);
}

#[tokio::test]
async fn single_master_is_asked_again() {
    let (channel, masters) = channel(1);
    channel.note_failure_and_take_hint(&masters[0], &Error::unavailable("no answer"));
    assert_eq!(channel.picked(), masters[0]);
}

#[tokio::test]
async fn new_members_replace_old_addresses() {
    let (channel, given) = channel(3);
    let all: Vec<String> = (1..=2000).map(|port| format!("10.0.0.1:{port}")).collect();
    for members in all.windows(3) {
        channel.remember_members(members);
        let known = channel.addresses();
        assert!(known.len() <= MASTERS_MAX && given.iter().all(|master| known.contains(master)));
        assert!(members.iter().all(|member| known.contains(member)), "{members:?}");
    }
    // A leader that another master has named is remembered, even if the list of members changes.
    let new = "10.0.0.2:1".to_owned();
    assert!(channel.note_failure_and_take_hint(&given[0], &Error::NotLeader { leader: Some(new.clone()) }));
    for members in all.windows(3).take(200) {
        channel.remember_members(members);
        assert_eq!(channel.picked(), new);
    }
    assert_eq!(channel.addresses()[0], new);
    channel.remember_members(&["no port".into(), format!("{}:1", "x".repeat(1000))]);
    assert!(channel.addresses().iter().all(|address| is_address(address)));
}

#[tokio::test]
async fn leader_is_ignored_if_the_list_of_masters_is_full() {
    let most = u16::try_from(MASTERS_MAX).unwrap();
    let (channel, masters) = channel(most);
    let hint = Error::NotLeader { leader: Some("10.0.0.2:1".into()) };
    assert!(!channel.note_failure_and_take_hint(&masters[0], &hint));
    // A remembered leader that is not in the list is not chosen either.
    channel.shared.lock().leader = Some("10.0.0.2:1".into());
    assert!(masters.contains(&channel.picked()));
}

#[tokio::test(start_paused = true)]
async fn lookup_keeps_half_of_its_time_for_asking_the_leader() {
    let (channel, masters) = channel(60);
    channel.shared.lock().leader = Some(masters[0].clone());
    let (timeout, began) = (Duration::from_secs(10), tokio::time::Instant::now());
    let mut asked = 0;
    let outcome: Result<()> = channel
        .ask_any_then_leader(timeout, |_| {
            asked += 1;
            std::future::pending()
        })
        .await;
    assert!(matches!(outcome, Err(Error::DeadlineExceeded { .. })), "{outcome:?}");
    assert!(began.elapsed() <= timeout + Duration::from_millis(100), "{:?}", began.elapsed());
    assert!((11..=20).contains(&asked), "{asked}");
}

#[tokio::test(start_paused = true)]
async fn broken_or_foreign_master_is_skipped() {
    for strange in [
        Error::internal("broke"),
        Error::WrongCluster { ours: "a".into(), theirs: "b".into() },
        Error::unavailable("x"),
    ] {
        let (channel, _) = channel(3);
        let mut asked = 0;
        let outcome = channel.ask_any_then_leader(Duration::from_secs(10), |_| {
            asked += 1;
            let answer = if asked < 3 { Err(strange.clone()) } else { Ok(asked) };
            std::future::ready(answer)
        });
        assert_eq!(outcome.await, Ok(3), "{strange}");
    }
    let (channel, _) = channel(3);
    let mut asked = 0;
    let strange = Error::WrongCluster { ours: "a".into(), theirs: "b".into() };
    let outcome = channel.call(Duration::from_secs(10), |_| {
        asked += 1;
        std::future::ready(if asked < 3 { Err(strange.clone()) } else { Ok(()) })
    });
    assert_eq!(outcome.await, Ok(()), "the other masters are asked for the leader");
}

#[test]
fn master_channel_refuses_masters_of_another_cluster() {
    let expected_cluster = ExpectedCluster::default();
    let [ours, other] = [1, 2].map(|byte| ClusterId::from_bytes([byte; 16]));
    assert_eq!(expected_cluster.check(&other.to_string()), Ok(()), "no cluster is set yet");
    expected_cluster.bind_to_cluster(ours).unwrap();
    expected_cluster.bind_to_cluster(ours).unwrap();
    assert_eq!(expected_cluster.check(&ours.to_string()), Ok(()));
    for refused in [expected_cluster.bind_to_cluster(other), expected_cluster.check(&other.to_string())] {
        assert!(matches!(refused, Err(Error::WrongCluster { .. })), "{refused:?}");
    }
    assert_eq!(expected_cluster.check(""), Ok(()), "a master that names no cluster is accepted");
}

#[tokio::test(start_paused = true)]
async fn full_disks_of_the_masters_are_reported_soon() {
    let full = Error::MastersFull { masters: vec![gfs_types::id::MasterId::from_raw(1)] };
    for timeout in [Duration::from_millis(300), Duration::from_secs(30)] {
        let (channel, _) = channel(3);
        let began = tokio::time::Instant::now();
        let outcome: Result<()> = channel.call(timeout, |_| std::future::ready(Err(full.clone()))).await;
        assert_eq!(outcome, Err(full.clone()));
        assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    }
    // A new leader knows only its own disk at first.
    let (channel, _) = channel(3);
    let mut asked = 0;
    let outcome = channel.call(Duration::from_secs(30), |_| {
        asked += 1;
        std::future::ready(if asked < 3 { Err(full.clone()) } else { Ok(()) })
    });
    assert_eq!(outcome.await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn full_chunkservers_are_reported_at_once() {
    let full = Error::DiskFull { server: gfs_types::id::ServerId::from_raw(1) };
    let (channel, _) = channel(3);
    let began = tokio::time::Instant::now();
    let outcome: Result<()> =
        channel.call(Duration::from_secs(30), |_| std::future::ready(Err(full.clone()))).await;
    assert_eq!((outcome, began.elapsed()), (Err(full), Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn calls_wait_for_as_long_as_a_snapshot_makes_progress() {
    let (channel, _) = channel(1);
    let began = tokio::time::Instant::now();
    // The snapshot copies one name every two seconds, and stops after a minute.
    let held_up = |_| {
        let copied = began.elapsed().as_secs().min(60) / 2;
        std::future::ready(Err::<(), _>(Error::SnapshotRuns { tree: "/t".into(), copied }))
    };
    let called = channel.call(Duration::from_secs(5), held_up).await;
    assert!(matches!(called, Err(Error::DeadlineExceeded { .. })), "{called:?}");
    assert!((64..67).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn calls_wait_for_as_long_as_a_truncation_makes_progress() {
    let (channel, _) = channel(1);
    let began = tokio::time::Instant::now();
    let held_up = |_| {
        let cut = u32::try_from(began.elapsed().as_secs().min(60) / 2).unwrap();
        std::future::ready(Err::<(), _>(Error::truncation_runs(100 - cut)))
    };
    assert!(channel.call(Duration::from_secs(5), held_up).await.is_err());
    assert!((64..67).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
}
