//! Runs other workloads at once on one cluster; each uses its own files and is judged by its own checker.

use std::sync::Arc;

use anyhow::Result;
use futures::future::{BoxFuture, try_join_all};
use futures::{FutureExt, TryFutureExt};

use super::{Minimum, Scene, WORKLOADS, Workload};
use crate::history::recorder::lines_of_part;
use crate::history::verdict::Verdict;

pub(crate) const NAME: &str = "mixed";
/// `doors` and `locks` need mounts, and `clones` and `ends` other chunks. The last two would take time from the others, and add little.
const LEFT_OUT: [&str; 9] =
    [NAME, "doors", "locks", "clones", "ends", "large-ends", "mounted-ends", "older-names", "retry-files"];

pub(super) const WORKLOAD: Workload = Workload {
    name: NAME,
    minimum: Minimum { all_per_second: 10, quiet_per_second: 10 },
    prepare: |scene| {
        async move {
            for part in parts() {
                (part.prepare)(scene.part(part.name)).await?;
            }
            Ok(())
        }
        .boxed_local()
    },
    client: |scene, number| -> BoxFuture<'static, Result<()>> { client(&scene, number) },
    finish: |scene| {
        let reads: Vec<_> = parts().map(|part| (part.finish)(scene.part(part.name))).collect();
        try_join_all(reads).map_ok(drop).boxed_local()
    },
    check,
    tune: |shape| parts().for_each(|part| (part.tune)(shape)),
    ..Workload::PLAIN
};

/// The workloads that each client runs.
pub(super) fn parts() -> impl Iterator<Item = &'static Workload> {
    WORKLOADS.iter().filter(|workload| !LEFT_OUT.contains(&workload.name))
}

/// Every client runs every part. If the clients were divided among the parts, most parts would have only one
/// client.
fn client(scene: &Arc<Scene>, number: u64) -> BoxFuture<'static, Result<()>> {
    let clients: Vec<_> = parts().map(|part| (part.client)(scene.part(part.name), number)).collect();
    try_join_all(clients).map_ok(drop).boxed()
}

/// Judges each part of the history with its own checker.
fn check(text: &str) -> Result<Verdict> {
    let mut all = Verdict::new();
    for part in parts() {
        all.absorb(part.name, (part.check)(&lines_of_part(text, part.name))?);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::verdict::Validity;

    #[test]
    fn each_workload_of_a_mixed_run_has_its_own_checker() {
        let line =
            |part: &str, at: u64, rest: &str| format!(r#"{{"part":"{part}","event":"{rest},"at_ns":{at}}}"#);
        let mut text = [
            line("namespace", 1, r#"call","process":1,"call":{"create":{"path":"/x"}}"#),
            line("bank", 2, r#"call","process":2,"call":{"mkdir":{"path":"/x"}}"#),
            line("bank", 3, r#"return","process":2,"outcome":{"type":"ok","value":{"rev":3,"entries":[]}}"#),
            line(
                "namespace",
                4,
                r#"return","process":1,"outcome":{"type":"ok","value":{"rev":4,"entries":[]}}"#,
            ),
        ]
        .join("\n");
        let ok = check(&text).unwrap();
        // There are no violations, but the other parts have no operations, so the verdict is unknown.
        assert_eq!((ok.ok, ok.findings.len(), ok.validity), (2, 0, Validity::Unknown));
        text.push_str(&format!(
            "\n{}\n{}",
            line("bank", 5, r#"call","process":2,"call":{"stat":{"path":"/y"}}"#),
            line("bank", 6, r#"return","process":2,"outcome":{"type":"ok","value":{"rev":4,"entries":[]}}"#)
        ));
        let bad = check(&text).unwrap();
        assert_eq!(bad.validity, Validity::Bad);
        assert!(bad.findings[0].starts_with("bank: "), "{bad:?}");
    }
}
