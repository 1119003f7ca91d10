//! Asks the master in this pod whether it leads. Its metrics say so, and need no token over loopback.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// A master without a majority takes two seconds to answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The page has some 100 KiB.
const PAGE_BYTES_MAX: u64 = 16 << 20;
/// A busy master may miss an answer. That should not interrupt the topics.
const SILENCES_MAX: u32 = 3;

pub(super) struct Leadership {
    port: u16,
    leads: bool,
    silences: u32,
}

impl Leadership {
    pub(super) fn new(port: u16) -> Self {
        Self { port, leads: false, silences: 0 }
    }

    pub(super) async fn wait_until(&mut self, leads: bool, period: Duration) {
        loop {
            let page = timeout(TIMEOUT, fetch(self.port, "/metrics")).await.ok().and_then(Result::ok);
            self.note(page.as_deref().and_then(says_it_leads));
            if self.leads == leads {
                return;
            }
            sleep(period).await;
        }
    }

    fn note(&mut self, answer: Option<bool>) {
        self.silences = if answer.is_some() { 0 } else { self.silences.saturating_add(1) };
        self.leads = answer.unwrap_or(self.leads && self.silences < SILENCES_MAX);
    }
}

/// Whether the master says that it is not ready, which it does after three seconds without a leader.
pub(super) async fn is_unready(port: u16) -> bool {
    let page = timeout(TIMEOUT, fetch(port, "/readyz")).await.ok().and_then(Result::ok);
    page.is_some_and(|page| page.starts_with("HTTP/1.1 503"))
}

async fn fetch(port: u16, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").as_bytes())
        .await?;
    let mut page = String::new();
    stream.take(PAGE_BYTES_MAX).read_to_string(&mut page).await?;
    Ok(page)
}

fn says_it_leads(page: &str) -> Option<bool> {
    page.lines().find_map(|line| line.strip_prefix("gfs_master_leads ")).map(|value| value.trim() == "1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_gauge_itself_counts() {
        assert_eq!(says_it_leads("# TYPE gfs_master_leads gauge\ngfs_master_leads 1\n"), Some(true));
        assert_eq!(says_it_leads("gfs_master_ready 1\ngfs_master_leads 0\n"), Some(false));
        assert_eq!(says_it_leads("HTTP/1.1 503 Service Unavailable\r\n"), None);
    }

    #[test]
    fn leader_may_miss_two_answers_but_not_say_no() {
        let mut leadership = Leadership::new(0);
        let answers = [None, Some(true), None, None, None, Some(true), Some(false)];
        let leads = answers.map(|answer| {
            leadership.note(answer);
            leadership.leads
        });
        assert_eq!(leads, [false, true, true, true, false, true, false]);
    }
}
