//! Gives the benchmark a network namespace whose loopback traffic is delayed. Needs root and iproute2.
//!
//! All packets pass through two threads of this process, which costs processor time. `netem` would not, but many
//! kernels lack it.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tun_rs::{DeviceBuilder, Layer};

/// Set for the process that runs inside of the namespace.
const INSIDE: &str = "GFS_BENCH_DELAYED";
const PACKET_BYTES: usize = 65_000;
/// Maximum number of packets under way. Further ones wait in the kernel.
const PACKETS_MAX: usize = 4096;

/// Starts this program again in a new network namespace. Returns only in that one.
pub(crate) fn restart_in_own_network() -> Result<()> {
    if std::env::var_os(INSIDE).is_none() {
        let mut again = Command::new("unshare");
        again.arg("-n").arg(std::env::current_exe()?).args(std::env::args_os().skip(1)).env(INSIDE, "1");
        return Err(again.exec()).context("can't start `unshare`");
    }
    Ok(())
}

/// Starts this program again in a new namespace, and there makes each round trip take this much longer.
pub(crate) fn delay_loopback(round_trip: Duration) -> Result<()> {
    restart_in_own_network()?;
    let device = DeviceBuilder::new().name("slow").layer(Layer::L3).enable(false).build_sync();
    let device = Arc::new(device.context("can't create a tun device with /dev/net/tun")?);
    for (setting, value) in [("route_localnet", "1"), ("accept_local", "1"), ("rp_filter", "0")] {
        for name in ["slow", "all"] {
            std::fs::write(format!("/proc/sys/net/ipv4/conf/{name}/{setting}"), value)?;
        }
    }
    // Packets of local programs leave through the device. Those that come out of it are delivered.
    for arguments in [
        "link set lo up",
        &format!("link set slow up mtu {PACKET_BYTES}"),
        "route add 127.0.0.1 dev slow table 100 src 127.0.0.1",
        "rule add pref 20 lookup local",
        "rule add pref 10 iif lo to 127.0.0.1 lookup 100",
        "rule del pref 0",
    ] {
        ensure!(Command::new("ip").args(arguments.split(' ')).status()?.success(), "`ip {arguments}` failed");
    }
    let (sender, packets) = mpsc::sync_channel(PACKETS_MAX);
    let reader = device.clone();
    std::thread::spawn(move || {
        let mut buffer = vec![0; PACKET_BYTES];
        while let Ok(length) = reader.recv(&mut buffer)
            && sender.send((Instant::now() + round_trip / 2, buffer[..length].to_vec())).is_ok()
        {}
    });
    std::thread::spawn(move || {
        for (due, packet) in packets {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            // TCP repeats a lost packet.
            device.send(&packet).ok();
        }
    });
    Ok(())
}
