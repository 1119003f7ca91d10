//! The `process_*` metrics that dashboards expect of every server.

use std::fmt::Write;

use rustix::process::{Resource, getrlimit};

/// Linux counts times in `/proc` in hundredths of a second on all machines.
const TICKS_PER_SECOND: f64 = 100.0;

/// In the text format of Prometheus. They are written by hand, because the recorder's counters have no fractions. What can't
/// be read is left out.
pub(super) fn render() -> String {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let (stat, status, machine) = (read("/proc/self/stat"), read("/proc/self/status"), read("/proc/stat"));
    // The fields after the program's name, which may contain anything; the first is number 3 in proc(5).
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let seconds = |number: usize| Some(fields.get(number - 3)?.parse::<f64>().ok()? / TICKS_PER_SECOND);
    let number_after = |text: &str, name: &str| {
        text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse::<f64>().ok())
    };
    let open = std::fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as u64);
    let metrics = [
        (
            "cpu_seconds_total",
            "Processor time.",
            seconds(14).zip(seconds(15)).map(|(user, system)| user + system),
        ),
        (
            "resident_memory_bytes",
            "Resident memory.",
            number_after(&status, "VmRSS:").map(|kib| kib * 1024.0),
        ),
        ("virtual_memory_bytes", "Virtual memory.", number_after(&status, "VmSize:").map(|kib| kib * 1024.0)),
        ("threads", "Threads.", number_after(&status, "Threads:")),
        ("open_fds", "Open files.", open.map(gfs_proto::monitor::gauge_value)),
        (
            "max_fds",
            "The limit of open files.",
            getrlimit(Resource::Nofile).current.map(gfs_proto::monitor::gauge_value),
        ),
        (
            "start_time_seconds",
            "When the process started.",
            number_after(&machine, "btime").zip(seconds(22)).map(|(boot, after)| boot + after),
        ),
    ];
    let mut text = String::new();
    for (name, help, value) in metrics {
        let Some(value) = value else { continue };
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        writeln!(text, "# HELP process_{name} {help}").ok();
        writeln!(text, "# TYPE process_{name} {kind}\nprocess_{name} {value}\n").ok();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_are_there_and_the_start_is_recent() {
        let text = render();
        assert_eq!(text.matches("# TYPE").count(), 7, "{text}");
        let start: f64 = text
            .lines()
            .find_map(|line| line.strip_prefix("process_start_time_seconds "))
            .unwrap()
            .parse()
            .unwrap();
        let age = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64() - start;
        assert!((-2.0..86_400.0).contains(&age), "{age}");
    }
}
