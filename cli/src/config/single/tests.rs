//! Tests of the settings of `gfs single`.

use clap::Parser;

use super::*;
use crate::args::{Cli, Command};

fn settings(line: &str, variables: &[(&str, &str)]) -> Result<SingleSettings> {
    let words = args::normalize_arguments(["gfs"].into_iter().chain(line.split(' ')).map(Into::into));
    let Command::Single(flags) = Cli::try_parse_from(words)?.command else { panic!("{line}") };
    single_settings(*flags, Variables::new(variables.iter().map(|(name, value)| (name.into(), value.into()))))
}

fn refusal(line: &str, variables: &[(&str, &str)]) -> String {
    format!("{:#}", settings(line, variables).unwrap_err())
}

fn ignored(settings: &SingleSettings) -> Vec<&str> {
    settings.ignored.iter().map(|setting| setting.name.as_str()).collect()
}

#[test]
fn command_lines_of_minio_are_understood() {
    for line in [
        "server /export --console-address :9001 --address :9002",
        "server --address=:9002 --console-address :9001 --quiet /export",
        "minio server /export --address :9002 --console-address=:9001",
    ] {
        let found = settings(line, &[]).unwrap();
        assert_eq!(
            (found.drives[0].path.to_str(), found.gateway.s3.as_deref()),
            (Some("/export"), Some(":9002")),
            "{line}"
        );
        assert!(found.ignored.is_empty());
        assert_eq!(found.console.unwrap().listen, ":9001");
    }
    assert!(settings("server data", &[]).unwrap().drives[0].path.ends_with("data"));
    assert!(settings("server d2 --console-address :9001", &[]).unwrap().drives[0].path.ends_with("d2"));
    let found = settings("server /data --certs-dir /certs --json", &[]).unwrap().gateway;
    assert_eq!((found.tls_key, found.log), (Some("/certs/private.key".into()), Some(LogFormat::Json)));
}

#[test]
fn drives_are_written_as_for_minio() {
    let paths = |line, variables: &[(&str, &str)]| {
        let drives = settings(line, variables).unwrap().drives;
        drives.iter().map(|drive| drive.path.to_str().unwrap()).collect::<Vec<_>>().join(" ")
    };
    for line in
        ["server /d{1...3}", "server /d1 /d{2...3}", "single --data /d{1...3}", "single --data /d1 /d2 /d3"]
    {
        assert_eq!(paths(line, &[]), "/d1 /d2 /d3", "{line}");
    }
    assert_eq!(paths("single", &[("MINIO_VOLUMES", "/d{08...10}/s3")]), "/d08/s3 /d09/s3 /d10/s3");
    assert_eq!(paths("server /c{0...1}d{9...10}", &[]), "/c0d9 /c0d10 /c1d9 /c1d10");
    for (line, advice) in [
        ("server http://minio{1...4}/data", "`single --data /data`"),
        ("server /a /b", "three or more"),
        ("server /d{1...3} /d2/", "given twice"),
        ("server /d{4...1}", "ascending"),
        ("server /d1...4", "ascending"),
        ("server /d{1..4}", "three dots"),
        ("server /d{1,2,3}", "one directory, without redundancy"),
        ("single --data /d1,/d2,/d3", "with spaces"),
        ("server /d{1...9}{1...9}", "at most 32"),
        ("server /d{1...4} --master-port 7098", "two servers would listen on 127.0.0.1:7100"),
        ("server /d{1...4} --chunkserver-port 65533", "a lower one"),
        ("server /d{1...4} --buffer 63MiB", "at least 64MiB"),
    ] {
        assert!(refusal(line, &[]).contains(advice), "{line}");
    }
}

#[test]
fn existing_directory_may_be_named_like_a_range() {
    let parent = tempfile::tempdir().unwrap();
    let given = [parent.path().join("d{1..4}")];
    std::fs::create_dir(&given[0]).unwrap();
    assert_eq!(drives::resolve_drives(&given).unwrap(), given);
}

#[test]
fn drives_get_ports_and_a_share_of_the_buffer() {
    let found = settings("server /d{1...4} --master-port 10,20 --buffer 1GiB", &[]).unwrap();
    let masters: Vec<_> =
        found.drives.iter().filter_map(|drive| Some(&*drive.master.as_ref()?.listen)).collect();
    assert_eq!(masters, ["127.0.0.1:10", "127.0.0.1:20", "127.0.0.1:21"]);
    assert_eq!(
        (&*found.drives[3].chunkserver.listen, found.buffer_bytes),
        ("127.0.0.1:7103", Some(256 << 20))
    );
}

#[test]
fn number_of_drives_decides_on_the_code() {
    let codes = [3, 4, 5, 6, 7, 8, 11, 32].map(|drives| Redundancy::of(drives).code.unwrap().to_string());
    assert_eq!(codes, ["2+1", "2+2", "3+2", "4+2", "4+2", "5+2", "8+2", "8+2"]);
    assert_eq!(Redundancy::of(1), Redundancy { masters: 1, replication: 1, code: None });
}

#[test]
fn web_ui_is_served_only_when_asked_for() {
    assert!(settings("single", &[]).unwrap().console.is_none());
    assert!(
        settings("single --console-address :9001", &[("MINIO_BROWSER", "off")]).unwrap().console.is_none()
    );
    let with_url = |url: &str| {
        settings("single", &[("MINIO_CONSOLE_ADDRESS", ":9001"), ("MINIO_BROWSER_REDIRECT_URL", url)])
            .unwrap()
    };
    assert_eq!(with_url("https://a.example").console.unwrap().url.unwrap().to_string(), "https://a.example/");
    assert_eq!(ignored(&with_url("no URL")), ["MINIO_BROWSER_REDIRECT_URL"]);
}

#[test]
fn commands_for_chunkservers_start_no_cluster() {
    for line in ["server list", "server lst", "server", "server --help", "server -h", "server drain /x"] {
        let words = args::normalize_arguments(["gfs"].into_iter().chain(line.split(' ')).map(Into::into));
        assert_eq!(words[1], "server", "{line}");
    }
}

#[test]
fn variables_without_effect_are_named() {
    let variables = [
        ("GFS_S3_KEY", "minio-admin\r"),
        ("MINIO_ROOT_USER", "other"),
        ("MINIO_ROOT_PASSWORD", " pass word\r"),
        ("MINIO_DOMAIN", "s3.example.com"),
        ("MINIO_API_PORT_NUMBER", "9100"),
        ("MINIO_VOLUMES", "/export"),
        ("MINIO_KMS_SECRET_KEY", "hidden"),
        ("GFS_S3_BUCKET", "photos"),
        ("MINIO_BROWSER", "off"),
        ("MINIO_REGION", ""),
        ("MINIO_PORT", "tcp://10.0.0.1:9000"),
        ("PATH", "/bin"),
    ];
    let found = settings("single", &variables).unwrap();
    assert_eq!(found.key, WantedKey { id: Some("minio-admin".into()), secret: Some(" pass word".into()) });
    assert_eq!(
        (found.drives[0].path.to_str(), found.gateway.s3.as_deref()),
        (Some("/export"), Some(":9100"))
    );
    assert_eq!(found.gateway.domain, ["s3.example.com"]);
    assert_eq!(ignored(&found), ["MINIO_ROOT_USER", "GFS_S3_BUCKET", "MINIO_KMS_SECRET_KEY"]);
    let shown = format!("{found:?}");
    assert!(!shown.contains("hidden") && !shown.contains("pass word"), "{shown}");
}

#[test]
fn file_of_variables_wins_over_the_environment() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.env");
    let variables = [("MINIO_ROOT_USER", "other"), ("MINIO_CONFIG_ENV_FILE", file.to_str().unwrap())];
    assert_eq!(ignored(&settings("single", &variables).unwrap()), ["MINIO_CONFIG_ENV_FILE"]);
    let text =
        "# MINIO_A=1\r\nexport MINIO_ROOT_USER=admin\r\nMINIO_ROOT_PASSWORD=\"pass#=word\"\nMINIO_B='1'";
    std::fs::write(&file, text).unwrap();
    let found = settings("single", &variables).unwrap();
    assert_eq!(found.key, WantedKey { id: Some("admin".into()), secret: Some("pass#=word".into()) });
    assert_eq!(ignored(&found), ["MINIO_B"]);
}

#[test]
fn only_an_empty_directory_of_certificates_means_http() {
    let directory = tempfile::tempdir().unwrap();
    let line = format!("server /data --anonymous --compat --certs-dir {}", directory.path().display());
    std::fs::create_dir(directory.path().join("CAs")).unwrap();
    let found = settings(&line, &[]).unwrap();
    assert_eq!(ignored(&found), ["--anonymous", "--certs-dir"]);
    assert!(found.gateway.tls_cert.is_none());
    std::fs::write(directory.path().join("tls.crt"), "").unwrap();
    assert!(settings(&line, &[]).unwrap().gateway.tls_cert.is_some());
}

#[test]
fn files_of_windows_give_the_same_secret() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let variables = [("GFS_S3_KEY", "admin"), ("MINIO_ROOT_PASSWORD_FILE", file.path().to_str().unwrap())];
    let text = "\u{feff}pass#word\r\n";
    for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        std::fs::write(&file, bytes).unwrap();
        assert_eq!(settings("single", &variables).unwrap().key.secret.unwrap(), "pass#word");
    }
    for wrong in ["", "two lines\nof text"] {
        std::fs::write(&file, wrong).unwrap();
        assert!(refusal("single", &variables).contains("MINIO_ROOT_PASSWORD_FILE: a secret is one line"));
    }
}

#[test]
fn refusal_of_a_key_names_the_variable_and_hides_its_value() {
    for (variables, named) in [
        (&[("GFS_S3_KEY", "admin"), ("GFS_S3_SECRET", "hush")][..], "GFS_S3_SECRET: "),
        (&[("MINIO_ROOT_PASSWORD", "hush-hush")], "MINIO_ROOT_PASSWORD gives the secret"),
        (&[("MINIO_ACCESS_KEY", "../hush")], "MINIO_ACCESS_KEY: "),
        (&[("GFS_S3_KEY", "admin"), ("GFS_S3_SECRET_FILE", "hush-hush")], "GFS_S3_SECRET_FILE names"),
    ] {
        let error = refusal("single", variables);
        assert!(error.contains(named) && !error.contains("hush"), "{error}");
    }
}

#[test]
fn buckets_are_listed_as_for_bitnami() {
    let found = settings("single", &[("MINIO_DEFAULT_BUCKETS", "\"one, two:none;three\"")]).unwrap();
    assert_eq!(found.buckets.iter().map(|bucket| &*bucket.name).collect::<Vec<_>>(), ["one", "two", "three"]);
    let found =
        settings("single", &[("GFS_S3_BUCKETS", "one,two:download,three:public,four:upload,five:none")])
            .unwrap();
    assert_eq!(
        found.buckets.iter().map(|bucket| bucket.is_public).collect::<Vec<_>>(),
        [None, Some(true), Some(true), None, Some(false)]
    );
    assert_eq!(ignored(&found), ["GFS_S3_BUCKETS three:public", "GFS_S3_BUCKETS four:upload"]);
    for wrong in ["My_Photos", "a/b", "photos:everybody"] {
        assert!(refusal("single", &[("GFS_S3_BUCKETS", wrong)]).contains(wrong));
    }
}

#[test]
fn servers_stay_on_loopback_unless_a_host_is_advertised() {
    let master = |line| {
        settings(line, &[]).unwrap().drives.remove(0).master.map(|at| [at.listen, at.advertise]).unwrap()
    };
    assert_eq!(master("single"), ["127.0.0.1:7000"; 2]);
    assert_eq!(master("single --advertise gfs-1"), ["0.0.0.0:7000", "gfs-1:7000"]);
    assert_eq!(master("single --advertise fd00::1 --master-port 7"), ["[::]:7", "[fd00::1]:7"]);
    for wrong in ["--advertise gfs-1:7000", "--advertise 0.0.0.0", "--master-port 7100", "--masters a:1"] {
        let flag = wrong.split(' ').next().unwrap();
        assert!(refusal(&format!("single {wrong}"), &[]).contains(flag), "{wrong}");
    }
}

#[test]
fn scrub_period_comes_from_the_flag_or_the_variable() {
    let days = |line, variables: &[(&str, &str)]| {
        settings(line, variables).unwrap().scrub_period.map(|period| period.as_secs() / 86_400)
    };
    let variable = [("GFS_SCRUB_PERIOD", "7d")];
    assert_eq!([days("single", &[]), days("single", &variable)], [None, Some(7)]);
    assert_eq!(days("single --scrub-period 2w", &variable), Some(14));
    assert!(
        refusal("single", &[("GFS_SCRUB_PERIOD", "30")]).starts_with("GFS_SCRUB_PERIOD: \"30\" has no unit")
    );
}
