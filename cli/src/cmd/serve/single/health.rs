//! `gfs health`: asks a gateway whether it can serve objects.

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::directory::{S3_ADDRESS, link_of_image};
use crate::args;
use crate::config::single::DATA_DEFAULT;
use crate::exit::{self, error_with_advice, message_of};
use crate::output::print_line;
use crate::values::{address, local_path};

/// Longer than the gateway waits for the masters, and shorter than the image's HEALTHCHECK waits for this command.
const TIMEOUT: Duration = Duration::from_secs(4);
const HEAD_BYTES_MAX: u64 = 1024;

/// Every failure has the code 1: Docker reserves the others.
pub(crate) async fn run(flags: args::Health) -> Result<()> {
    let step = "see the gateway's log and `gfs cluster status` for the cause";
    print_line(check(flags).await.map_err(|error| error_with_advice(exit::OTHER, message_of(&error), step))?)
}

async fn check(flags: args::Health) -> Result<&'static str> {
    let address = match flags.address {
        Some(given) => given,
        None => {
            let data = local_path::resolve(
                &flags.data.or_else(link_of_image).unwrap_or_else(|| DATA_DEFAULT.into()),
            )?;
            match std::fs::read_to_string(data.join(S3_ADDRESS)) {
                Err(error) if error.kind() == ErrorKind::NotFound && flags.if_single => {
                    return Ok("nothing to check: `gfs single` does not run here");
                }
                read => read.with_context(|| {
                    format!(
                        "can't find the data of `gfs single` in {}: add --data DIR or HOST:PORT",
                        data.display()
                    )
                })?,
            }
        }
    };
    let address = address::parse("gfs health", &address)?;
    let head = tokio::time::timeout(TIMEOUT, ask(&address))
        .await
        .map_err(|_| anyhow!("{address} does not answer: it may still be starting"))?
        .with_context(|| format!("can't ask {address} for its health"))?;
    let line = head.lines().next().unwrap_or_default();
    match line.split(' ').nth(1) {
        Some("200") if head.contains("\nx-gfs-degraded: true") => Ok(
            "degraded: some objects can't be read, because drives or chunkservers are gone; see `gfs cluster status`",
        ),
        Some("200") if head.contains("\nx-gfs-full: true") => {
            Ok("full: objects can be read and deleted, but nothing can be written")
        }
        Some("200") => Ok("healthy"),
        Some("503") => {
            bail!(
                "the gateway at {address} is not ready: either it reaches no leading master or no chunkserver, or it has no valid token, or it has too many connections"
            )
        }
        _ => bail!("{address} is not a gateway of release 0.7.0 or later: it answers {:?}", line.trim()),
    }
}

/// The status line and the headers of the answer. A port with TLS answers this request without TLS, too.
async fn ask(address: &str) -> std::io::Result<String> {
    let mut socket = TcpStream::connect(address).await?;
    let request =
        format!("GET /minio/health/cluster HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).await?;
    let (mut head, mut answer) = (String::new(), BufReader::new(socket.take(HEAD_BYTES_MAX)));
    // An empty line ends the headers. Another program may send only one line.
    while answer.read_line(&mut head).await? > "\r\n".len() && head.starts_with("HTTP/") {}
    Ok(head)
}
