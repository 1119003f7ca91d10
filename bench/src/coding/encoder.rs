//! Compares the speed and the bytes of the encoder with those of ISA-L (Debian's `libisal2`). Python calls that library,
//! because Rust would need unsafe code.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use gfs_chunkserver::codec::Coder;
use gfs_proto::coding::Code;

use super::beside;
use crate::table::Table;
use crate::{baselines, run_command};

const SHARD_BYTES: usize = 1 << 20;
/// Both encoders get buffers that begin at a cache line.
const ALIGNMENT: usize = 64;
const TURN: Duration = Duration::from_millis(200);
const TURNS_PER_ROUND: usize = 3;

pub(super) fn run(rounds: usize, table: &mut Table) -> Result<()> {
    if run_command(Command::new("python3").args(["-c", "import ctypes; ctypes.CDLL('libisal.so.2')"]))
        .is_err()
    {
        gfs_tests::skip("the comparison with ISA-L, which needs python3 and libisal.so.2");
        return Ok(());
    }
    let code = Code::new(4, 2)?;
    let coder = Coder::encoder(code)?;
    let mut data = baselines::noise(usize::from(code.data()) * SHARD_BYTES + ALIGNMENT);
    let mut parity = vec![1; usize::from(code.parity()) * SHARD_BYTES + ALIGNMENT];
    let (data, parity) = (&*aligned(&mut data), aligned(&mut parity));
    let directory = tempfile::tempdir()?;
    std::fs::write(directory.path().join("data"), data)?;
    let mut isal = Command::new("python3");
    isal.current_dir(&directory).args(["-c", include_str!("isal.py")]);
    isal.args([code.data().to_string(), code.parity().to_string(), TURN.as_secs_f64().to_string()]);
    isal.args(["data", "parity"]);
    for _ in 0..rounds * TURNS_PER_ROUND {
        let theirs = String::from_utf8(run_command(&mut isal)?)?.trim().parse()?;
        let ours = encode_for_a_turn(&coder, data, parity)?;
        let expected = std::fs::read(directory.path().join("parity"))?;
        ensure!(parity[..] == expected[..], "ISA-L computes other parity");
        table.add(format!("encode {code}, one core"), "GB/s", "ISA-L; the goal is 0.8", beside(ours, theirs));
    }
    table.note(format!("The encoder used {}, and its parity equals that of ISA-L.", coder.instruction_set()));
    Ok(())
}

/// Leaves out [`ALIGNMENT`] bytes in all.
fn aligned(buffer: &mut [u8]) -> &mut [u8] {
    let (start, length) = (buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT, buffer.len() - ALIGNMENT);
    &mut buffer[start..start + length]
}

/// Returns the GB of data a second.
fn encode_for_a_turn(coder: &Coder, data: &[u8], parity: &mut [u8]) -> Result<f64> {
    let sources: Vec<&[u8]> = data.chunks(SHARD_BYTES).collect();
    let mut targets: Vec<&mut [u8]> = parity.chunks_mut(SHARD_BYTES).collect();
    let (started, mut bytes) = (Instant::now(), 0);
    while started.elapsed() < TURN {
        coder.compute(&sources, &mut targets)?;
        bytes += data.len() as u64;
    }
    Ok(baselines::gigabytes(bytes, started.elapsed()))
}
