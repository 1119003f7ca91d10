//! Tests of the settings of all programs.

use std::time::Duration;

use gfs_chunkserver::ChunkserverConfig;
use gfs_master::{MasterConfig, Start, identity};
use gfs_proto::id::{ClusterId, MasterId};
use gfs_proto::random::SystemRandom;
use gfs_proto::size::PAYLOAD_BYTES_MAX;

use super::master::ineffective_bootstrap_flags;
use super::*;
use crate::values::data_directories::Directories;

fn top(masters: &[&str]) -> args::TopSettings {
    let masters = masters.iter().map(ToString::to_string).collect();
    args::TopSettings { flags: args::ClientSettings { masters, ..Default::default() } }
}

#[test]
fn flags_win_over_the_settings_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gfs.toml");
    std::fs::write(&path, "masters = ['a:1']\ntimeout = '5s'").unwrap();
    let own = args::ClientSettings { config: Some(path), ..Default::default() };
    let merged = CommandSettings::merge(&top(&[]), &own).unwrap();
    assert_eq!((merged.masters, merged.timeout), (vec!["a:1".to_owned()], Duration::from_secs(5)));
    assert_eq!(CommandSettings::merge(&top(&["b:2"]), &own).unwrap().masters, ["b:2"]);
}

#[test]
fn secured_and_closed_are_one_setting() {
    let parse = |text| SettingsFile::parse(text, String::new(), ProgramKind::Master, false);
    for text in ["secured = true", "closed = true", "closed = false\n[master]\nsecured = true"] {
        assert!(parse(text).unwrap().into_flags::<args::Master>().unwrap().new_cluster.closed, "{text}");
    }
    assert!(parse("secured = true\nclosed = false").unwrap_err().to_string().contains("set twice"));
}

#[test]
fn unknown_keys_in_a_settings_file_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gfs.toml");
    std::fs::write(&path, "masterz = ['a:1']").unwrap();
    let own = args::ClientSettings { config: Some(path), ..Default::default() };
    let error = CommandSettings::merge(&top(&[]), &own).unwrap_err();
    assert!(error.to_string().contains("masterz"), "{error}");
    assert_eq!(crate::exit::code_of(&error), crate::exit::USAGE);
}

#[test]
fn flags_before_a_server_command_have_effect() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gfs.toml");
    std::fs::write(&path, "data = ['/d']\nlisten = '127.0.0.1:1'\nmasters = ['a:1']\nrack = 'r9'").unwrap();
    let flags = |masters: &[&str]| args::Chunkserver {
        masters: masters.iter().map(ToString::to_string).collect(),
        ..args::Chunkserver::default()
    };
    let before = |masters| args::TopSettings {
        flags: args::ClientSettings { config: Some(path.clone()), ..top(masters).flags },
    };
    for (before, after, masters) in [
        (before(&[]), flags(&[]), "a:1"),
        (before(&["b:2"]), flags(&[]), "b:2"),
        (before(&["b:2"]), flags(&["c:3"]), "c:3"),
    ] {
        let (config, _) = chunkserver_settings(&before, after).unwrap();
        assert_eq!((config.masters, config.rack), (vec![masters.to_owned()], "r9".to_owned()));
    }
}

#[test]
fn each_flag_of_a_program_can_be_set_in_its_file() {
    let value = |key: &str| match key {
        "masters" | "join" | "listen" | "advertise" => "'a:1'",
        "timeout" | "trash" | "scrub-period" | "abandoned" => "'7d'",
        "chunk-size" | "buffer" | "call-log" | "memory" => "'64MiB'",
        "json" | "secured" | "bootstrap" | "shadow" | "add-disks" | "audit-reads" | "disks-encrypted" => {
            "true"
        }
        "read-from" => "'leader'",
        "log" => "'json'",
        "tls-min" => "'1.2'",
        "cors" => "'all'",
        _ => "3",
    };
    for (at, program) in ProgramKind::ALL.into_iter().enumerate() {
        let keys = program.setting_names();
        assert!(keys.len() >= 4, "{keys:?}");
        for key in keys {
            let text = format!("{key} = {}", value(&key));
            assert!(parse_any(&text)[at], "{program:?}: {text}");
        }
    }
}

/// The settings of a chunkserver with this file, whose directories don't exist.
fn chunkserver_with(text: &str) -> Result<(ChunkserverConfig, String)> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gfs.toml");
    std::fs::write(&path, text).unwrap();
    let flags = args::Chunkserver { config: Some(path), ..args::Chunkserver::default() };
    chunkserver_settings(&top(&[]), flags)
}

#[test]
fn file_means_the_same_however_its_values_are_written() {
    let plain = "data = ['/no/1', '/no/2']\nlisten = 'a:5'\nmasters = ['a:1', 'b:2']\nrack = '7'\n\
                 buffer = '64MiB'\nadd-disks = true";
    let expected = chunkserver_with(plain).unwrap();
    assert_eq!(expected.0.data, [PathBuf::from("/no/1"), PathBuf::from("/no/2")]);
    for other in [
        "data = '/no/1,/no/2'\nlisten = ' a:5'\nmasters = 'a:1,b:2'\nrack = 7\nbuffer = 0x4000000\nadd_disks = 'yes'",
        "--data = [' /no/1 ', '/no/2']\nlisten = ['a:5']\nMasters = ['a:1, b:2']\nrack = ' 7 '\n\
         buffer = '64 Mi'\nadd-disks = 1",
        "masters = 'c:3'\nbuffer = 67_108_864\n[chunkserver]\nmasters = ['a:1', 'b:2']\ndata = '/no/1,/no/2'\n\
         listen = 'a:5'\nrack = 7\nadd-disks = true\n[master]\ndata = '/no/3'\n[client]\njson = true",
        "```toml\ndata\u{a0}= [\u{201c}/no/1\u{201d}, '/no/2']\rlisten = 'a:5'\rmasters = ['a:1', 'b:2']\rrack = '7'\r\
         buffer = '64MiB'\radd-disks = true\r```",
    ] {
        let found = chunkserver_with(other).unwrap_or_else(|error| panic!("{other}: {error:#}"));
        assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{other}");
    }
}

#[test]
fn file_is_more_lenient_than_the_command_line() {
    let text =
        "bootstrap = true\nshadow = 'on'\naudit-reads = false\ninvited = ' '\njoin = 'a:1,'\nvolume = '-v'";
    let file = SettingsFile::parse(text, String::new(), ProgramKind::Master, false).unwrap();
    let found: args::Master = file.into_flags().unwrap();
    assert!(found.bootstrap && found.shadow && !found.audit_reads && found.invited.is_none());
    assert_eq!((found.join, found.volume), (vec!["a:1,".to_owned()], Some("-v".to_owned())));
    let (config, _) = chunkserver_with("data = ['/no/a,b']\nlisten = 'a:5'\nmasters = 'a:1,'").unwrap();
    assert_eq!(config.data, [PathBuf::from("/no/a,b")]);
}

#[test]
fn empty_path_of_a_certificate_does_not_turn_tls_off() {
    assert!(!parse_any("tls-cert = ''")[3]);
}

#[test]
fn flags_and_file_decide_how_a_master_starts() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gfs.toml");
    let join = |address: &str| Start::Join(vec![address.to_owned()]);
    for (text, bootstrap, given, start) in [
        ("bootstrap = true", false, None, Start::Bootstrap),
        ("bootstrap = true", false, Some("b:2"), join("b:2")),
        ("bootstrap = true\njoin = 'a:1'", false, None, join("a:1")),
        ("join = 'a:1'", true, None, Start::Bootstrap),
        ("join = 'a:1'", false, Some("b:2"), join("b:2")),
    ] {
        std::fs::write(&path, format!("data = '/no/1'\nlisten = 'c:3'\n{text}")).unwrap();
        let join = given.into_iter().map(str::to_owned).collect();
        let flags = args::Master { bootstrap, join, config: Some(path.clone()), ..Default::default() };
        assert_eq!(master_settings(&top(&[]), flags).unwrap().0.start, start, "{text}");
    }
}

#[test]
fn error_in_a_file_names_the_line_and_what_to_write() {
    for (text, parts) in [
        ("rack = 'a'\nbuffer = '64XB'", ["line 2: buffer: ", "write 64MiB"]),
        ("rack = ['a', 'b']", ["line 1: rack: ", "only one"]),
        ("[[rack]]\nname = 1", ["line 1: rack: ", "write a text"]),
        ("[gfs]", ["line 1: there is no section gfs", "client, master"]),
        ("scrub-period = '0s'", ["line 1: scrub-period: ", "at least 1s"]),
        ("scrub-period = '1m'", ["line 1: scrub-period: ", "minutes or months"]),
        ("add-disks = 'perhaps'", ["line 1: add-disks: ", "true or false"]),
        ("add-disks = true\nadd_disks = true", ["line 2", "set twice"]),
        ("\ntrash = '3d'", ["line 2: trash is a setting of `gfs master`", "[master]"]),
        ("racks = 'a'", ["no setting racks", "rack, buffer"]),
        ("data = ['/no/1', '/no//1']", ["/no//1 twice", "one for each disk"]),
        ("data = ['/no/$NO_SUCH_VARIABLE/gfs']", ["$NO_SUCH_VARIABLE is not set", "whole path"]),
    ] {
        let text = format!("{text}\nlisten = 'a:5'\nmasters = 'a:1'");
        let text = if text.contains("data") { text } else { format!("{text}\ndata = '/no/1'") };
        let error = chunkserver_with(&text).unwrap_err();
        let found = format!("{error:#}");
        assert!(parts.iter().all(|part| found.contains(part)), "{text}: {found}");
        assert_eq!(crate::exit::code_of(&error), crate::exit::USAGE, "{text}");
    }
}

#[test]
fn variable_with_the_file_of_another_program_stops_none() {
    let read = |text: &str, program| SettingsFile::parse(text, "gfs.toml".into(), program, true);
    let users = "masters = ['a:1']\ntimeout = '5s'";
    read(users, ProgramKind::Master).unwrap().into_flags::<args::Master>().unwrap();
    assert_eq!(
        read(users, ProgramKind::Chunkserver).unwrap().into_flags::<args::Chunkserver>().unwrap().masters,
        ["a:1"]
    );
    let server = "masters = ['a:1']\nlisten = 'b:2'\ndata = '/d'";
    assert_eq!(
        read(server, ProgramKind::Commands).unwrap().into_flags::<args::ClientSettings>().unwrap().masters,
        ["a:1"]
    );
    // This is no file for users. The master would not join those that the operator has named.
    let error = read(server, ProgramKind::Master).unwrap().into_flags::<args::Master>().err().unwrap();
    assert!(error.to_string().contains("write join = "), "{error}");
    // A file that was named for this program has to be right.
    let named = SettingsFile::parse(users, "gfs.toml".into(), ProgramKind::Master, false).unwrap();
    assert!(named.into_flags::<args::Master>().is_err());
}

#[test]
fn settings_file_may_be_saved_on_windows() {
    let text = "# K\u{f6}ln\r\nmasters = ['a:1']\r\n";
    let units: Vec<u16> = std::iter::once(0xfeff).chain(text.encode_utf16()).collect();
    for bytes in [
        text.as_bytes().to_vec(),
        [b"\xef\xbb\xbf", text.as_bytes()].concat(),
        units.iter().flat_map(|unit| unit.to_le_bytes()).collect(),
        units.iter().flat_map(|unit| unit.to_be_bytes()).collect(),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("gfs.toml");
        std::fs::write(&path, bytes).unwrap();
        let own = args::ClientSettings { config: Some(path), ..Default::default() };
        assert_eq!(CommandSettings::merge(&top(&[]), &own).unwrap().masters, ["a:1"]);
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gfs.toml");
    std::fs::write(&path, b"masters = []\n# K\xf6ln").unwrap();
    let own = args::ClientSettings { config: Some(path), ..Default::default() };
    let error = CommandSettings::merge(&top(&[]), &own).unwrap_err().to_string();
    assert!(error.contains("line 2") && error.contains("UTF-8"), "{error}");
}

#[test]
fn errors_of_settings_name_the_flag() {
    let none = CommandSettings::merge(&top(&[]), &args::ClientSettings::default()).unwrap_err();
    assert!(none.to_string().contains("GFS_MASTERS"));
    for (masters, part) in [("nonsense", "HOST:PORT"), ("host:99999", "HOST:PORT"), (":7000", "HOST:PORT")] {
        let error = CommandSettings::merge(&top(&[masters]), &args::ClientSettings::default()).unwrap_err();
        assert!(error.to_string().contains(part), "{error}");
    }
    assert!(parse_listen_and_advertise("0.0.0.0:7000", None).is_err());
    assert!(parse_listen_and_advertise("[::]:7000", None).is_err());
    assert!(parse_listen_and_advertise("0.0.0.0:7000", Some("host:7000")).is_ok());
}

#[test]
fn flags_for_a_new_cluster_are_ignored_after_its_start() {
    let dir = tempfile::tempdir().unwrap();
    let given = [("--chunk-size", true), ("--replication", false), ("--trash", true)];
    let ignored = |start| ineffective_bootstrap_flags(&given, &MasterConfig::new(dir.path(), start));
    assert!(ignored(Start::Bootstrap).is_empty());
    assert_eq!(ignored(Start::Join(vec!["a:1".into()])), ["--chunk-size", "--trash"]);
    let (cluster, id) = (ClusterId::from_bytes([1; 16]), MasterId::from_raw(1));
    let mut home = identity::DataDir::open(dir.path(), &SystemRandom).unwrap();
    assert!(ignored(Start::Bootstrap).is_empty());
    home.become_member(identity::MemberIdentity { cluster, id }).unwrap();
    // A crash interrupted the bootstrap: it continues, and uses the flags.
    assert!(ignored(Start::Bootstrap).is_empty());
    home.mark_started().unwrap();
    assert_eq!(ignored(Start::Bootstrap), ["--chunk-size", "--trash"]);
}

#[test]
fn buffer_must_hold_the_largest_write() {
    let resolved = |bytes| {
        let flags = args::Chunkserver {
            data: vec![Directories(vec!["/d".into()])],
            listen: Some("127.0.0.1:1".into()),
            buffer: Some(bytes),
            ..args::Chunkserver::default()
        };
        chunkserver_settings(&top(&["a:1"]), flags)
    };
    let least = u64::from(PAYLOAD_BYTES_MAX);
    assert_eq!(resolved(least).unwrap().0.buffer_bytes, least);
    // A user may write 128 for 128MiB.
    for bytes in [128, least - 1] {
        let error = resolved(bytes).unwrap_err();
        assert!(error.to_string().contains("--buffer"), "{error}");
        assert_eq!(crate::exit::code_of(&error), crate::exit::USAGE);
    }
}

#[test]
fn decimal_chunk_size_is_refused_with_the_binary_one() {
    let error = parse_chunk_size(64_000_000).unwrap_err().to_string();
    assert!(error.ends_with(": write 64MiB"), "{error}");
    let error = parse_chunk_size(1000).unwrap_err().to_string();
    assert!(error.ends_with("not 1000"), "{error}");
}

#[test]
fn advertised_address_must_be_reachable() {
    for nowhere in ["0.0.0.0:7000", "[::]:7000", "host:0", "10.0.0.1:0", "host", ":7000"] {
        let error = parse_listen_and_advertise("10.0.0.1:7000", Some(nowhere)).unwrap_err();
        assert!(error.to_string().contains("--advertise"), "{error}");
        assert_eq!(crate::exit::code_of(&error), crate::exit::USAGE);
    }
    parse_listen_and_advertise("0.0.0.0:0", Some("10.0.0.1:7000")).unwrap();
    parse_listen_and_advertise("127.0.0.1:0", None).unwrap();
}
