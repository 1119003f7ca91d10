//! Reads the metrics of a cluster's servers.

use anyhow::{Context, Result, ensure};
use gfs_tests::{Cluster, Role};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// For each chunkserver, the sum of a counter over all its labels. A counter that has counted nothing yet is 0.
pub(crate) async fn read_from_chunkservers(cluster: &Cluster, counter: &str) -> Result<Vec<f64>> {
    let mut all = Vec::new();
    for name in cluster.names(Role::Chunkserver) {
        all.push(read(cluster, &name, counter).await?);
    }
    Ok(all)
}

pub(crate) async fn read(cluster: &Cluster, server: &str, counter: &str) -> Result<f64> {
    let address = cluster.address_of(server).context("a server has no address")?;
    let mut connection = TcpStream::connect(&address).await?;
    let request = format!("GET /metrics HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await?;
    ensure!(answer.contains("gfs_info"), "{server} shows no metrics: {answer}");
    let values = answer.lines().filter(|line| line.starts_with(counter));
    values.map(|line| Ok(line.rsplit(' ').next().unwrap_or_default().parse::<f64>()?)).sum()
}
