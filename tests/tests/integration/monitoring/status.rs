//! `gfs cluster status` reports lost servers correctly.

use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually};

use crate::{complaint, json_lines, printed, until_printed};

#[tokio::test(flavor = "multi_thread")]
async fn status_without_a_quorum_names_missing_masters() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let mut others: Vec<String> =
        cluster.names(Role::Master).into_iter().filter(|name| *name != leader).collect();
    let second = others.pop().unwrap();
    let lost = others.pop().unwrap();
    let address = cluster.address_of(&lost).unwrap();
    cluster.kill(&lost).unwrap();
    eventually("the killed master has no lag", TIMEOUT, async || {
        let status = &json_lines(&cluster.run_gfs(&["--json", "cluster", "status"])?)[0];
        let masters = status["masters"].as_array().unwrap();
        let master = masters.iter().find(|master| master["address"] == address.as_str()).unwrap();
        anyhow::ensure!(master["lag"].is_null() && master["silent_ms"].as_u64() >= Some(3000), "{master}");
        Ok(())
    })
    .await
    .unwrap();
    until_printed(&cluster, "cluster status", &["down for"]).await;

    cluster.kill(&second).unwrap();
    eventually("the missing masters are named", TIMEOUT, async || {
        let output = cluster.run_gfs(&["cluster", "status", "--timeout", "3s"])?;
        let message = complaint(&output);
        anyhow::ensure!(output.status.code() == Some(5), "{message}");
        anyhow::ensure!(
            message.contains("1 of 3 masters answer, and 2 are needed") && message.contains(&address),
            "{message}"
        );
        Ok(())
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_chunkserver_can_be_forgotten() {
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    let address = cluster.address_of("chunkserver-4").unwrap();
    let servers = cluster.status().await.unwrap().servers;
    let id = servers.iter().find(|server| server.address == address).unwrap().id;
    let name = format!("s{id}");
    let refused = cluster.run_gfs(&["cluster", "forget", &name]).unwrap();
    assert_eq!(refused.status.code(), Some(2));
    assert!(complaint(&refused).contains("is alive"), "{}", complaint(&refused));

    printed(&cluster.run_gfs(&["server", "maintenance", &name, "10min"]).unwrap());
    cluster.kill("chunkserver-4").unwrap();
    eventually("the status shows the loss", TIMEOUT, async || {
        let text = printed(&cluster.run_gfs(&["cluster", "status"])?);
        for part in
            ["chunkservers: 3 of 4 alive", "down for", "in maintenance for", "`gfs server forget SERVER`"]
        {
            anyhow::ensure!(text.contains(part), "{part}: {text}");
        }
        Ok(())
    })
    .await
    .unwrap();
    printed(&cluster.run_gfs(&["server", "maintenance", &name, "--end"]).unwrap());
    printed(&cluster.run_gfs(&["cluster", "forget", &name]).unwrap());
    assert_eq!(cluster.status().await.unwrap().servers.len(), 3);
    assert_eq!(cluster.run_gfs(&["cluster", "forget", &name]).unwrap().status.code(), Some(3));

    // The forgotten server comes back after all, with its id and data.
    cluster.restart("chunkserver-4").unwrap();
    let is_back = |status: &gfs_client::ClusterStatusReply| {
        status.servers.iter().any(|server| server.id == id && server.alive)
    };
    cluster.wait_for_status("the chunkserver is listed again", TIMEOUT, is_back).await.unwrap();
}
