//! Each health check and each alert has an integration test.

use gfs_proto::overview::Light;

use crate::monitoring::metrics::names_of_alerts;

/// The text of each file at or below a path.
fn sources(path: &std::path::Path) -> Vec<String> {
    if path.is_file() {
        return vec![std::fs::read_to_string(path).unwrap()];
    }
    std::fs::read_dir(path).unwrap().flat_map(|entry| sources(&entry.unwrap().path())).collect()
}

/// The arguments of the calls by which tests see a fault, without spaces. A call counts only if the same function later
/// sees the fault gone.
fn sightings() -> Vec<String> {
    let mut found = Vec::new();
    for text in sources(&gfs_tests::workspace().join("tests/tests/integration")) {
        for function in text.split("\n}\n") {
            let code: String = function.split_whitespace().collect();
            let mended = ["see_green(&cluster", "see_no_more(&cluster"].map(|call| code.rfind(call));
            let before = &code[..mended.into_iter().flatten().max().unwrap_or(0)];
            let calls = ["see(&cluster,", "see_at_gateway(&cluster,"].map(|call| before.split(call).skip(1));
            found.extend(
                calls.into_iter().flatten().filter_map(|rest| Some(rest.split_once(')')?.0.to_owned())),
            );
        }
    }
    found
}

#[test]
fn each_health_check_and_each_alert_has_a_test() {
    let seen = sightings().concat();
    let all = Light::ALL.iter().map(|kind| kind.name().to_owned()).chain(names_of_alerts());
    let missing: Vec<String> = all.filter(|name| !seen.contains(&format!("\"{name}\""))).collect();
    assert_eq!(missing, [""; 0], "cause each fault in a test, `see` it, mend it, and `see_green`");
}
