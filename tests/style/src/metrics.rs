//! Each metric of masters and chunkservers has a HELP line and a place in the manual, also one that no test makes a
//! server show. Gateways and mounts can't make a metric without its help.

use std::collections::BTreeSet;

use crate::tidy::{sources, workspace};

const HELP: &str = "cli/src/process/metric_help.rs";
/// Strings that look like the name of a metric, but name a crate's log lines.
const LOG_TARGETS: [&str; 4] = ["gfs_master", "gfs_chunkserver", "gfs_proto", "gfs_cli"];

fn names_in_strings(code: &str) -> impl Iterator<Item = String> {
    let names = code.split("\"gfs_").skip(1).filter_map(|rest| Some(rest.split_once('"')?.0));
    let is_name = |name: &&str| name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
    names.filter(is_name).map(|name| format!("gfs_{name}"))
}

#[test]
fn each_metric_has_help_and_is_in_the_manual() {
    let read = |file: &str| std::fs::read_to_string(workspace().join(file)).unwrap();
    let described: BTreeSet<String> = names_in_strings(&read(HELP)).collect();
    let mut used = BTreeSet::new();
    for (_, text) in ["master", "chunkserver", "proto", "client", "cli"].into_iter().flat_map(sources) {
        used.extend(names_in_strings(text.split("\n#[cfg(test)]\nmod tests {").next().unwrap()));
    }
    used.retain(|name| !LOG_TARGETS.contains(&name.as_str()));
    assert!(used.len() > 50, "only {} metrics found", used.len());
    assert_eq!(used.difference(&described).collect::<Vec<_>>(), [""; 0], "add them to {HELP}");
    let manual = read("docs/reference/metrics.md");
    used.retain(|name| !manual.contains(&format!("`{name}`")) && !manual.contains(&format!("`{name}{{")));
    assert!(used.is_empty(), "add them to docs/reference/metrics.md: {used:?}");
}
