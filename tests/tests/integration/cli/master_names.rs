//! People read and type short names for masters with long ids; programs keep getting the ids.

use gfs_tests::{Cluster, Role, Shape};

use crate::{complaint, json_lines, printed};

struct Names {
    /// The name of the process in the test's cluster.
    process: String,
    short: String,
    long: String,
}

/// Starts a master or shadow, whose id must be long, and returns its names as `gfs master list` has them.
async fn join(cluster: &mut Cluster, role: Role) -> Names {
    let process = cluster.join(role).unwrap();
    cluster.wait_until_up().await.unwrap();
    let address = cluster.address_of(&process).unwrap();
    let masters = json_lines(&cluster.run_gfs(&["--json", "master", "list"]).unwrap());
    let master = masters.iter().find(|master| master["address"] == address).unwrap();
    let id = master["master"].as_u64().unwrap();
    assert!(id > 1_000_000, "{master}");
    let short = format!("m-{:04}", id % 10_000);
    assert_eq!(master["name"], short);
    Names { process, short, long: format!("m{id}") }
}

#[tokio::test(flavor = "multi_thread")]
async fn masters_with_long_ids_go_by_short_names() {
    let shape = Shape { chunkservers: 1, closed: true, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    // Masters that join after a restart of all masters get long ids (decision 0026).
    cluster.restart_cleanly("master-1").await.unwrap();
    let second = join(&mut cluster, Role::Master).await;
    let third = join(&mut cluster, Role::Master).await;
    let shadow = join(&mut cluster, Role::Shadow).await;
    let run = |cluster: &Cluster, line: &str| cluster.run_gfs(&line.split(' ').collect::<Vec<_>>()).unwrap();

    for line in ["master list", "cluster status", "access status"] {
        let text = printed(&run(&cluster, line));
        for Names { short, long, .. } in [&second, &third, &shadow] {
            assert!(text.contains(&format!("{short} ")) && !text.contains(&long[1..]), "{line}: {text}");
        }
    }
    let access = printed(&run(&cluster, "--json access status"));
    assert!(access.contains(&format!("\"name\":\"{}\"", second.long)), "{access}");

    // The command that an error suggests works.
    let refused = complaint(&run(&cluster, &format!("master transfer-leader {}", shadow.long)));
    let promote = format!("master promote {}", shadow.short);
    assert!(refused.contains(&format!("`gfs {promote}`")), "{refused}");
    assert!(printed(&run(&cluster, &promote)).starts_with(&format!("{} is promoted", shadow.short)));
    printed(&run(&cluster, &format!("master transfer-leader {}", second.short.to_uppercase())));
    assert_eq!(cluster.leader().await.unwrap(), second.process);

    // A mistyped id is not taken for the master that has the same last digits.
    let unknown = run(&cluster, &format!("master remove {}", third.long.replace('m', "m9")));
    assert_eq!(unknown.status.code(), Some(3), "{unknown:?}");
    cluster.excuse(&third.process).unwrap();
    // A removal can be repeated, by either name.
    for name in [&third.short, &third.short, &third.long] {
        let removed = json_lines(&run(&cluster, &format!("--json master remove {name}")));
        assert_eq!(format!("m{}", removed[0]["removed"]), third.long);
    }
    cluster.wait_for_end(&third.process).await.unwrap();
    let gone = run(&cluster, &format!("master promote {}", third.short));
    assert!(gone.status.code() == Some(3) && complaint(&gone).contains(&third.short), "{gone:?}");

    assert!(!cluster.logged(&format!("master={}", third.short)).is_empty());
    for Names { long, .. } in [&second, &third, &shadow] {
        assert_eq!(cluster.logged(long), Vec::<String>::new());
    }
}
