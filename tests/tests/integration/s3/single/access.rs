//! Access files and private buckets in `gfs single`, and the repair of its gateway's token.

use anyhow::ensure;
use gfs_tests::eventually;

use super::instance::{Instance, Login, ROOT, STEP_TIMEOUT};
use crate::{json_lines, printed};

const APP: Login<'static> = Login { id: "app", secret: "secret of MinIO" };
const FILE: &str = "
[users.ann]
uid = 1001
[keys.app]
secret-env = 'APP_SECRET'
user = 'ann'
write = ['work']
[buckets.work]
owner = 'ann'
mode = '750'
";

#[tokio::test(flavor = "multi_thread")]
async fn access_is_set_up_before_the_first_request() {
    let mut single = Instance::new();
    let file = single.beside("access.toml");
    std::fs::write(&file, FILE).unwrap();
    let own = [
        ("GFS_S3_BUCKETS", "payroll,site:download"),
        ("GFS_ACCESS_FILE", file.to_str().unwrap()),
        ("APP_SECRET", APP.secret),
    ];
    let variables = [&ROOT.variables()[..], &own].concat();
    single.start(&variables, &["--private-buckets", "--root", "/s3"]).await;
    single.put(APP, "/work/a", "a");
    single.put(ROOT, "/site/index", "public");
    assert_eq!(single.status_of_unsigned("/site/index"), "200");
    let exported = printed(&single.run(&["access", "export", "--root", "/s3"]));
    assert!(exported.contains("[buckets.payroll]\nowner = 0\ngroup = 0\nmode = \"750\""), "{exported}");
    assert!(!exported.contains("users.single") && !exported.contains(ROOT.id), "{exported}");

    let empty = single.beside("empty.toml");
    std::fs::write(&empty, "share-links = true").unwrap();
    let pruned = printed(&single.run(&["access", "apply", "--prune", "--dry-run", empty.to_str().unwrap()]));
    assert!(pruned.starts_with("remove user ann\nremove key app\n2 changes"), "{pruned}");
    single.stop().await;

    std::fs::write(&file, format!("{FILE}[keys.{}]\nread = '/'", ROOT.id)).unwrap();
    single.spawn(&variables, &["--root", "/s3"]);
    assert_eq!(single.wait_for_end().await.code(), Some(2));
    let log = single.log();
    assert!(
        log.contains("line 11: key minio-admin: this is the root key") && !log.contains(APP.secret),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn token_of_the_gateway_is_repaired_while_it_runs() {
    let mut single = Instance::new();
    single.start(&[&ROOT.variables()[..], &[("GFS_S3_BUCKETS", "work")]].concat(), &[]).await;
    for (harm, number) in [
        "user add single-gateway --replace",
        "user remove single-gateway",
        "user disable single-gateway",
        "user renew single-gateway --expires 1d",
        "user add single-gateway --replace --monitor",
    ]
    .into_iter()
    .zip(1..)
    {
        printed(&single.run(&harm.split(' ').collect::<Vec<_>>()));
        let is_repaired = async || {
            ensure!(
                single.log().matches("repaired the gateway's token").count() == number,
                "{}",
                single.log()
            );
            Ok(())
        };
        eventually(harm, STEP_TIMEOUT, is_repaired).await.unwrap();
        single.wait_until_healthy().await;
        single.put(ROOT, "/work/object", harm);
        let users = json_lines(&single.run(&["user", "list", "--json"]));
        let gateway = users.iter().find(|user| user["user"] == "single-gateway").unwrap();
        assert!(gateway["kind"] == "gateway" && gateway["expires_ms"].is_null(), "{harm}: {gateway}");
    }
    single.stop().await;
}
