//! Objects can't run scripts on the origin of a web UI.

use gfs_tests::Shape;

use super::Gateway;
use super::policies::{assert_status, start};
use crate::security::authentication::operate;

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_sandboxed_where_a_web_ui_may_be() {
    let cluster = start(Shape::default(), &["/site/page.html"]).await;
    operate(&cluster, &["set", "/site", "public=read"]);
    let cases = [
        (None, "host: ui.test", false),
        (None, "cookie: gfs-web-ui=1", true),
        (Some("https://ui.test/"), "host: ui.test", true),
        (Some("https://ui.test/"), "x-forwarded-host: ui.test", true),
        (Some("https://ui.test/"), "host: www.test", false),
        (Some("https://ui.test/gfs/"), "host: upstream", true),
        (Some("https://ui.test/gfs/"), "host: site.s3.test", false),
    ];
    for (url, header, is_sandboxed) in cases {
        let flags: Vec<&str> =
            url.into_iter().flat_map(|url| ["--web-ui-url", url, "--domain", "s3.test"]).collect();
        let s3 = Gateway::start_with(&cluster, &flags).await;
        let request = if header.ends_with("s3.test") { "GET /page.html" } else { "GET /site/page.html" };
        let answer = s3.ask_unsigned(request, &["--header", header]);
        assert_status(&answer, 200);
        let found = ["content-security-policy: sandbox", "nosniff"].map(|part| answer.contains(part));
        assert_eq!(found, [is_sandboxed; 2], "{url:?} {header}");
    }
}
