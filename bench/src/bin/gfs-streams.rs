//! The Rust side of `python/bench/streams.py`: `gfs-streams MASTERS write|read PATH MIB` streams a file and prints the
//! seconds.
#![allow(clippy::print_stdout, reason = "the result is printed")]

use std::time::Instant;

use anyhow::{Result, bail, ensure};
use gfs_client::fs::Gfs;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const PIECE_BYTES: usize = 1 << 20;

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, masters, action, path, pieces] = &arguments[..] else {
        bail!("usage: gfs-streams MASTERS write|read PATH MIB");
    };
    let pieces: usize = pieces.parse()?;
    let fs = Gfs::connect(masters).await?;
    let mut piece = vec![7; PIECE_BYTES];
    let start = Instant::now();
    match action.as_str() {
        "write" => {
            let new = fs.begin_file(path).await?;
            let mut writer = new.writer(0);
            for _ in 0..pieces {
                writer.write_all(&piece).await?;
            }
            writer.finish().await?;
            new.finish().await?;
        }
        "read" => {
            let mut reader = fs.open(path).await?.reader(..);
            for _ in 0..pieces {
                reader.read_exact(&mut piece).await?;
            }
            ensure!(reader.next().await?.is_none(), "{path} is longer than {pieces} MiB");
        }
        other => bail!("{other} is neither write nor read"),
    }
    println!("{}", start.elapsed().as_secs_f64());
    fs.close().await;
    Ok(())
}
