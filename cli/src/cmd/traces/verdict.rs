//! The places where time goes, in words, and what to do about each.

use gfs_client::fs::Place;

use super::operation::{Cause, Share};

/// What spans call a master that a client has asked outside its usual connections.
const UNNAMED_MASTER: &str = "a master";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Process {
    Chunkserver,
    Master,
    /// A command, a program, a gateway or a mount.
    Client,
}

fn kind_of(name: &str) -> Process {
    match name.strip_prefix('s') {
        Some(number) if number.parse::<u64>().is_ok() => Process::Chunkserver,
        _ if ["client ", "gateway ", "mount "].iter().any(|kind| name.starts_with(kind)) => Process::Client,
        _ => Process::Master,
    }
}

fn full_name(name: &str) -> String {
    match kind_of(name) {
        Process::Chunkserver => format!("chunkserver {name}"),
        Process::Master if name != UNNAMED_MASTER => format!("master {name}"),
        Process::Master | Process::Client => name.to_owned(),
    }
}

/// The name of a place in JSON and in spans.
pub(super) fn place_name(place: Place) -> &'static str {
    match place {
        Place::Work => "work",
        Place::Disk => "disk",
        Place::Link => "link",
        Place::Queue => "queue",
        Place::Commit => "commit",
        Place::Silence => "silence",
        Place::Retries => "retries",
        Place::ShortCalls => "short_calls",
    }
}

impl Cause {
    /// As in `the links of chunkserver s2`.
    pub(super) fn describe(&self) -> String {
        match &self.common_end {
            _ if let Some(directory) = &self.hanging_directory => {
                format!("{} ({directory} hangs)", self.share.describe())
            }
            Some(end) => format!("the links of {}", full_name(end)),
            None if self.lacks_majority => "the wait for a majority of the masters".to_owned(),
            None => self.share.describe(),
        }
    }

    /// The verdict in a few words. `older` are the servers that don't say where their time goes.
    pub(super) fn verdict(&self, older: &[String]) -> String {
        match (&self.common_end, self.share.verdict(older)) {
            _ if let Some(directory) = &self.hanging_directory => format!("the disk {directory} hangs"),
            (Some(end), verdict) => format!("{verdict}: all slow links involve {}", full_name(end)),
            (None, _) if self.lacks_majority => "no majority of the masters answered in time".to_owned(),
            (None, verdict) => verdict.to_owned(),
        }
    }

    pub(super) fn next_step(&self) -> String {
        match &self.common_end {
            _ if self.hanging_directory.is_some() => {
                let at = &self.share.at;
                format!(
                    "on the machine of {at}, `dmesg` may say why; `gfs disk list {at}` shows when the disk answers again"
                )
            }
            Some(end) => format!(
                "look at the network of the machine of {end}: `ip -s link` there shows errors, and `ping` and `iperf3` from \
                 another machine show delay and speed"
            ),
            None if self.lacks_majority => {
                "`gfs cluster status --timeout 3s` says which masters answer; more than half of them must"
                    .to_owned()
            }
            None => self.share.next_step(),
        }
    }
}

impl Share {
    /// As in `the disk of chunkserver s2`.
    pub(super) fn describe(&self) -> String {
        let (at, peer) = (full_name(&self.at), full_name(&self.peer));
        match self.place {
            Place::Work => format!("{at} itself"),
            Place::Disk => format!("the disk of {at}"),
            Place::Link => format!("the link between {at} and {peer}"),
            Place::Queue => format!("the queue of {at}"),
            Place::Commit => format!("the commit of {at}"),
            Place::Silence => format!("the wait for {peer}, which did not answer"),
            Place::Retries => format!("pauses of {at} before it repeated calls"),
            Place::ShortCalls => format!("short calls of {at}"),
        }
    }

    fn verdict(&self, older: &[String]) -> &'static str {
        match (self.place, kind_of(&self.at)) {
            (Place::Disk, _) => "a slow disk",
            (Place::Link, _) if older.contains(&self.peer) => {
                "a slow link, or a slow server of an older release"
            }
            (Place::Link, _) => "a slow link",
            (Place::Queue, Process::Master) => "a busy master",
            // A master does not time its waits for work that another call has begun, such as a grant.
            (Place::Work, Process::Master) => "long work of a master, or its wait for another server",
            (Place::Queue | Place::Work, Process::Chunkserver) => "a busy chunkserver",
            (Place::Queue, Process::Client) => "a busy client",
            (Place::Work, Process::Client) => "the client, not the cluster",
            (Place::Commit, _) => "masters that were slow to confirm",
            (Place::Silence, _) => "a server that does not answer",
            (Place::Retries, _) => "calls that the cluster refused for a while",
            (Place::ShortCalls, _) => "no slow call",
        }
    }

    fn next_step(&self) -> String {
        let at = &self.at;
        let look_at_disk = format!(
            "on the machine of {at}, `iostat -x 1` and `dmesg` show whether the disk is overloaded or failing"
        );
        let look_at_load =
            format!("on the machine of {at}, `top` shows whether it is short of CPU or memory");
        let hand_over = "`gfs master transfer-leader` lets another master lead";
        match (self.place, kind_of(at)) {
            (Place::Disk, Process::Chunkserver) => {
                format!("{look_at_disk}; `gfs disk list {at}` shows the latency and errors of each of its disks")
            }
            (Place::Disk, _) => format!("{look_at_disk}; {hand_over}"),
            (Place::Link, _) => format!(
                "measure the network between the two machines with `ping` and `iperf3`; `gfs cluster status` has the address of {}",
                self.peer
            ),
            (Place::Queue, Process::Master) => format!("{look_at_load}; {hand_over}"),
            (Place::Work, Process::Master) => {
                format!("`gfs cluster status` shows whether a server is down or slow; if none is: {look_at_load}")
            }
            (Place::Queue, _) | (Place::Work, Process::Chunkserver) => look_at_load,
            (Place::Work, Process::Client) => {
                "look at what it reads from or writes to, such as a local disk, a pipe or an S3 client; a mount may also \
                 have waited for an earlier request, which `gfs slow` lists"
                    .to_owned()
            }
            (Place::Commit, _) => format!(
                "`gfs master list` shows whether another master is behind, because of its disk or its link; if none is: {look_at_load}"
            ),
            (Place::Silence, _) => format!("`gfs cluster status` shows whether {} is down; if not, it is frozen or cut off", self.peer),
            (Place::Retries, _) => "`gfs cluster status` shows what is wrong".to_owned(),
            (Place::ShortCalls, _) => "if the operation is too slow, make fewer calls, or several at a time".to_owned(),
        }
    }
}
