//! Starts three nodes of Garage that sync data and metadata.

use std::process::Stdio;

use anyhow::{Context, Result};
use gfs_tests::eventually;

use super::{KEY, Rival, SECRET, command, make_bucket, three_free_addresses};
use crate::run_command;
use crate::s3::{Process, START_TIMEOUT};

pub(super) async fn start() -> Result<Rival> {
    let directory = tempfile::tempdir()?;
    let (peers, endpoints) = (three_free_addresses()?, three_free_addresses()?);
    let garage = |node: usize, line: &str| {
        let mut garage = command(&directory, &format!("garage -c {node}.toml {line}"));
        garage.env("RUST_LOG", "error");
        garage
    };
    let mut processes = Vec::new();
    for (node, (peer, endpoint)) in peers.iter().zip(&endpoints).enumerate() {
        let settings = format!(
            "metadata_dir = 'meta{node}'\ndata_dir = 'data{node}'\nreplication_factor = 3\nmetadata_fsync = true\n\
             data_fsync = true\ncompression_level = 'none'\nrpc_secret = '{SECRET}'\nrpc_bind_addr = '{peer}'\n\
             rpc_public_addr = '{peer}'\n[s3_api]\ns3_region = 'us-east-1'\napi_bind_addr = '{endpoint}'\n"
        );
        std::fs::write(directory.path().join(format!("{node}.toml")), settings)?;
        processes.push(Process(garage(node, "server").spawn()?));
    }
    let ask = async |node: usize, line: &str| {
        let run = async || run_command(garage(node, line).stdout(Stdio::piped()).stderr(Stdio::piped()));
        anyhow::Ok(String::from_utf8(eventually(line, START_TIMEOUT, run).await?)?)
    };
    for node in 0..peers.len() {
        let contact = ask(node, "node id -q").await?;
        for earlier in 0..node {
            ask(earlier, &format!("node connect {contact}")).await?;
        }
        let (id, _) = contact.split_once('@').context("`garage node id` printed no address")?;
        ask(0, &format!("layout assign -z zone{node} -c 100G {id}")).await?;
    }
    ask(0, "layout apply --version 1").await?;
    ask(0, &format!("key import --yes {KEY} {SECRET}")).await?;
    ask(0, &format!("key allow --create-bucket {KEY}")).await?;
    let endpoint = make_bucket(&endpoints[0]).await?;
    let promise = "two of three copies of data and name, synced";
    Ok(Rival { name: "Garage", promise, endpoint, processes, directory })
}
