//! The overview of a root group with made-up volumes.

use gfs_proto::id::ClusterId;
use gfs_proto::overview::TrafficPoint;
use gfs_proto::path::FilePath;
use gfs_proto::volume::Group;

use super::*;
use crate::health_checks::tests::{healthy, judged, status, texts};
use crate::health_checks::{ChunkFaults, PER_KIND_MAX};

const LONG: Duration = Duration::from_secs(60);

/// A volume that has just answered, and whose leader has had these facts for a minute.
fn answering(number: u32, path: &str, mut facts: Facts) -> HeardVolume {
    facts.served_volume = Some(ServedVolume { path: path.to_owned(), may_serve: true });
    let mut overview = judged(&facts);
    overview.measured_at_ms = 60_000;
    let volume = Volume {
        group: Group::from_number(number).unwrap(),
        path: FilePath::parse(path).unwrap(),
        cluster: ClusterId::from_hex(&"ab".repeat(16)).unwrap(),
        masters: vec!["v:1".to_owned(), "v:2".to_owned()],
        state: VolumeState::Serving,
        serial: 1,
    };
    let (silence, overview) = (Some(Duration::ZERO), Some(Arc::new(overview)));
    HeardVolume { volume, silence, known_for: LONG, overview, problem: String::new() }
}

fn root_with(volumes: impl Into<Vec<HeardVolume>>) -> Facts {
    Facts { volumes: volumes.into(), ..healthy(3) }
}

fn changed(change: impl Fn(&mut Facts)) -> Facts {
    let mut facts = healthy(3);
    change(&mut facts);
    facts
}

fn with_lost_chunk() -> Facts {
    changed(|facts| {
        facts.chunks = Some(ChunkFaults { lost: 1, fewest_replicas: Some(0), ..ChunkFaults::default() })
    })
}

#[test]
fn healthy_groups_are_added_up() {
    let group = |directories, fewest| {
        changed(|facts| {
            let status = status(facts);
            (status.files, status.directories, status.chunks, status.servers[0].chunks) =
                (10, directories, 5, 4);
            (facts.details.trash_entries, facts.details.trash_bytes) = (2, Some(100));
            facts.chunks = Some(ChunkFaults { fewest_replicas: Some(fewest), ..ChunkFaults::default() });
            facts.checks.last_backup_ms = Some(directories);
        })
    };
    let volumes = vec![answering(1, "/z", group(2, 3)), answering(2, "/a/b", group(7, 2))];
    let all = judged(&Facts { volumes, ..group(4, 3) });
    assert_eq!(all.headline(), "All files can be read. Nothing to do.");
    assert_eq!((all.files, all.directories, all.chunks, all.chunkservers[0].chunks), (30, 8, 15, 12));
    assert_eq!((all.trash_entries, all.trash_bytes, all.backup_at_ms), (6, Some(300), Some(2)));
    assert_eq!(all.spare_servers().unwrap(), "1 master and 1 chunkserver");
    let rows: Vec<_> =
        all.volumes.iter().map(|volume| (&*volume.path, volume.number, volume.masters.len())).collect();
    assert_eq!((rows, all.masters.len()), (vec![("/a/b", 2, 3), ("/z", 1, 3)], 3));
}

#[test]
fn unknown_group_is_never_green_or_safe() {
    let well = answering(1, "/v", healthy(3));
    let cases = [
        (HeardVolume { silence: Some(CURRENT_FOR), ..well.clone() }, Color::Grey),
        (
            HeardVolume { silence: None, overview: None, known_for: Duration::ZERO, ..well.clone() },
            Color::Grey,
        ),
        (HeardVolume { overview: None, ..well.clone() }, Color::Grey),
        (HeardVolume { silence: Some(SILENT_AFTER), ..well.clone() }, Color::Red),
        (HeardVolume { silence: None, overview: None, ..well }, Color::Red),
    ];
    for (heard, color) in cases {
        let all = judged(&root_with([heard]));
        assert_eq!((all.color(), all.volumes[0].color(), &*all.volumes[0].leader), (color, color, ""));
        assert_eq!((all.chunks_unreadable, all.spare_chunkservers, all.spare_masters), (None, None, None));
        assert!(all.volumes[0].masters.iter().all(|master| master.color() == Color::Grey));
    }
    let counting = judged(&root_with([answering(1, "/v", changed(|facts| facts.chunks = None))]));
    assert_eq!((counting.color(), counting.chunks_unreadable), (Color::Grey, None));
}

#[test]
fn silent_volume_does_not_hide_unreadable_files() {
    let silent = HeardVolume { silence: Some(LONG), ..answering(1, "/v", healthy(3)) };
    let all = judged(&root_with([silent, answering(2, "/w", with_lost_chunk())]));
    assert_eq!(all.headline(), "Some files can't be read. 2 things to do.");
}

#[test]
fn server_is_drained_only_when_all_groups_say_so() {
    let with_left = |left| {
        changed(|facts| {
            status(facts).servers[0].alive = false;
            facts.details.servers[0].chunks_left = left;
        })
    };
    let seen = |heard| {
        let all = judged(&Facts { volumes: vec![heard], ..with_left(Some(0)) });
        (
            all.chunkservers[0].chunks_left,
            all.findings.iter().any(|finding| finding.text.contains("was drained")),
        )
    };
    let drained = answering(1, "/v", with_left(Some(0)));
    assert_eq!(seen(drained.clone()), (Some(0), true));
    assert_eq!(seen(answering(1, "/v", with_left(Some(7)))), (Some(7), false));
    assert_eq!(seen(answering(1, "/v", with_left(None))), (None, false));
    assert_eq!(seen(HeardVolume { silence: Some(LONG), ..drained }), (None, false));
}

#[test]
fn faults_of_volumes_name_them_and_stay_apart() {
    let unwell = || {
        let mut facts = with_lost_chunk();
        status(&mut facts).masters[2].lag = None;
        status(&mut facts).masters[1].free_bytes = Some(1);
        facts
    };
    let all = judged(&Facts { volumes: vec![answering(1, "/my photos", unwell())], ..unwell() });
    let rows: Vec<_> =
        all.findings.iter().map(|found| [&*found.subject, &found.volume, &found.command]).collect();
    let expected = [
        ["", "", "gfs fsck"],
        ["/my photos", "/my photos", "gfs fsck"],
        ["m2", "", "gfs master list"],
        ["m2 in /my photos", "/my photos", "gfs master list --volume '/my photos'"],
        ["m3", "", "gfs master remove m3"],
        ["m3 in /my photos", "/my photos", "gfs master remove m3 --volume '/my photos'"],
    ];
    assert_eq!(rows, expected);
    assert_eq!(
        all.findings[5].text,
        "In the volume /my photos: The master m3 at m:3 has not answered this leader. If one more master fails, the \
         volume stops."
    );
    assert_eq!((all.chunks_unreadable, all.volumes[0].color()), (Some(2), Color::Red));
}

#[test]
fn chunkserver_is_reported_once_whoever_misses_it() {
    let missing = || changed(|facts| status(facts).servers[0].alive = false);
    let volumes = vec![answering(1, "/a", missing()), answering(2, "/b", missing())];
    let silence = "The chunkserver s1 at s:1 has not responded for 0 s.";
    assert_eq!(texts(&Facts { volumes: volumes.clone(), ..missing() }), [silence]);
    assert_eq!(texts(&root_with(volumes.clone())), [format!("For the volumes /a and /b: {silence}")]);
    assert_eq!(judged(&root_with(volumes)).chunkservers[0].color(), Color::Yellow);

    let mut young = answering(1, "/a", missing());
    Arc::make_mut(young.overview.as_mut().unwrap()).measured_at_ms = 1000;
    assert_eq!(texts(&root_with([young])), [""; 0]);
}

#[test]
fn older_masters_of_a_volume_are_found() {
    let older =
        changed(|facts| facts.details.masters.iter_mut().for_each(|master| master.release = "0.3.0".into()));
    let texts = texts(&root_with([answering(1, "/v", older)]));
    assert_eq!(texts, ["m1 of /v, m2 of /v and m3 of /v run a release before 0.4.0."]);
}

#[test]
fn silence_and_a_new_leader_end_no_health_check() {
    let unwell = answering(1, "/v", with_lost_chunk());
    let mut earlier = judged(&root_with([unwell.clone()])).findings;
    let silent = HeardVolume { silence: Some(LONG), ..unwell.clone() };
    let unasked = HeardVolume { silence: None, overview: None, known_for: Duration::ZERO, ..unwell };
    for heard in [silent, unasked] {
        earlier = judged(&Facts { earlier, ..root_with([heard]) }).findings;
        let lights: Vec<_> = earlier.iter().map(|found| (&*found.light, found.color())).collect();
        assert_eq!(lights, [("volume_silent", Color::Red), ("chunks_lost", Color::Red)]);
    }
    assert_eq!(texts(&Facts { earlier, ..root_with([answering(1, "/v", healthy(3))]) }), [""; 0]);
}

#[test]
fn advice_fits_the_state_of_the_volume() {
    let in_state = |state, silence| {
        let mut heard = HeardVolume { silence, ..answering(1, "/it's", healthy(3)) };
        (heard.volume.state, heard.problem) = (state, "refused\n".to_owned());
        judged(&root_with([heard])).findings.remove(0)
    };
    assert_eq!(in_state(VolumeState::New, None).command, r"gfs volume remove '/it'\''s' --lost");
    assert!(in_state(VolumeState::Leaving, Some(Duration::ZERO)).text.contains("was given up"));
    let silent = in_state(VolumeState::Serving, Some(LONG));
    assert_eq!(
        silent.text,
        r"The volume /it's has not answered for 60 s, so its files may be unavailable. The last error: refused\n."
    );
    assert!(silent.advice.contains("v:1 and v:2"), "{}", silent.advice);

    let unlisted_volumes = vec![answering(1, "/v", healthy(3)).volume];
    let all = judged(&Facts { unlisted_volumes, ..healthy(3) });
    assert_eq!((all.color(), &*all.findings[0].command), (Color::Red, "gfs volume attach /v"));
    assert_eq!(all.chunks_unreadable, None);
}

#[test]
fn volume_that_answers_but_cannot_serve_is_found() {
    let served_volume = Some(ServedVolume { path: "/v".to_owned(), may_serve: false });
    let own = judged(&Facts { served_volume, ..healthy(3) });
    assert_eq!((own.color(), own.has(Light::VolumeSilent)), (Color::Red, true));
    for (lasted_ms, color) in [(1000, Color::Grey), (60_000, Color::Red)] {
        let mut own = own.clone();
        own.measured_at_ms = lasted_ms;
        let heard = HeardVolume { overview: Some(Arc::new(own)), ..answering(1, "/v", healthy(3)) };
        assert_eq!(judged(&root_with([heard])).color(), color);
    }
}

#[test]
fn many_silent_volumes_make_a_short_list() {
    let silent =
        |number| HeardVolume { silence: Some(LONG), ..answering(number, &format!("/v{number}"), healthy(3)) };
    let all = judged(&root_with((1..=63).map(silent).collect::<Vec<_>>()));
    assert_eq!((all.findings.len(), &*all.findings[PER_KIND_MAX].volume), (PER_KIND_MAX + 1, ""));
    assert!(all.volumes.iter().all(|volume| volume.color() == Color::Red));
}

#[test]
fn traffic_of_chunkservers_is_not_counted_again() {
    let mut heard = answering(1, "/v", healthy(3));
    let point = |calls| {
        let mut point = TrafficPoint::default();
        point.calls = calls;
        Some(point)
    };
    let overview = Arc::make_mut(heard.overview.as_mut().unwrap());
    (overview.traffic, overview.chunkservers[0].traffic) = (point(100.0), point(70.0));
    assert_eq!(Some(figures::calls_at_masters(&[heard.clone(), heard])), point(60.0));
}
