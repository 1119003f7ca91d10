//! `gfs scrub`

use std::time::{Duration, Instant};

use anyhow::Result;
use futures::{StreamExt, stream};
use gfs_client::fs::Gfs;
use gfs_client::{Disk, DiskHealth, DiskState, ScrubStatus, ServerDisks};
use gfs_proto::id::ServerId;
use gfs_proto::text::{count_of, escape_controls, show_bytes, show_rough_duration};
use serde::Serialize;

use super::selection::{find, select};
use super::show::{self, UNKNOWN, name_of};
use super::{POLL_PERIOD, PRINT_PERIOD};
use crate::args::Scrub;
use crate::connection::session::Session;
use crate::exit::{self, error_with_advice, failed_with};
use crate::output::json::json_structs;
use crate::output::{print_json, print_line, table};

/// Servers that get their orders at the same time.
const ORDERS_AT_ONCE: usize = 16;
/// The command stops waiting for a disk that hangs, or whose server is silent, after this time. A restart takes less.
const AWAY_MAX: Duration = Duration::from_secs(30);

/// A pass that the command has begun.
struct Pass {
    server: ServerId,
    directory: String,
    before: DiskHealth,
    last_answer: Instant,
}

/// The result of the orders.
#[derive(Default)]
struct Begun {
    passes: Vec<Pass>,
    /// Why disks are not scrubbed, each with the name of the disk or server.
    left_out: Vec<String>,
}

/// What passes have found.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
struct Found {
    #[serde(rename = "new_checksum_errors")]
    checksum_errors: u64,
    #[serde(rename = "new_io_errors")]
    io_errors: u64,
    /// Replicas that are still damaged, also by errors that were known before.
    damaged_replicas: u64,
}

impl Found {
    fn between(before: &DiskHealth, now: &DiskHealth) -> Self {
        Self {
            checksum_errors: now.checksum_errors.saturating_sub(before.checksum_errors),
            io_errors: now.io_errors.saturating_sub(before.io_errors),
            damaged_replicas: now.damaged_replicas,
        }
    }

    fn describe(self) -> String {
        if self == Self::default() {
            return "no errors".to_owned();
        }
        format!(
            "{}, {}; {} not repaired yet",
            count_of(self.checksum_errors, "new checksum error"),
            count_of(self.io_errors, "I/O error"),
            count_of(self.damaged_replicas, "damaged replica")
        )
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum Figures {
    Ended(Found),
    Running { verified_bytes: u64, total_bytes: u64 },
}

json_structs! {
    /// A pass that has just begun has no figures.
    struct PassJson<'a> from (pass: &'a Pass, figures: Option<Figures>) {
        server: u64 = pass.server.raw(),
        directory: &'a str = &pass.directory,
        done: bool = matches!(figures, Some(Figures::Ended(_))),
        #[serde(flatten)]
        figures: Option<Figures> = figures,
    }
}

pub(crate) async fn run(session: &Session, args: &Scrub) -> Result<()> {
    if args.status {
        return print_status(session, &select(&session.fs, args.server, args.directory.as_deref()).await?);
    }
    let Begun { passes, mut left_out } = give_orders(&session.fs, args).await?;
    if args.no_wait {
        for pass in &passes {
            let value = PassJson::new(pass, None);
            session.print(&value, || format!("{}: scrubbing", name_of(pass.server, &pass.directory)))?;
        }
    } else {
        left_out.extend(follow(session, passes).await?);
    }
    check_none_left_out(&left_out)
}

/// Begins the passes, and does not wait for them.
pub(crate) async fn begin(fs: &Gfs, args: &Scrub) -> Result<()> {
    check_none_left_out(&give_orders(fs, args).await?.left_out)
}

fn check_none_left_out(left_out: &[String]) -> Result<()> {
    if left_out.is_empty() {
        return Ok(());
    }
    let what = format!("some disks were not scrubbed: {}", left_out.join("; "));
    Err(error_with_advice(exit::UNAVAILABLE, what, "`gfs disk list` shows the state of each disk"))
}

async fn give_orders(fs: &Gfs, args: &Scrub) -> Result<Begun> {
    let servers = select(fs, args.server, args.directory.as_deref()).await?;
    if servers.is_empty() {
        return Err(error_with_advice(exit::UNAVAILABLE, "the cluster has no chunkserver", "start one"));
    }
    let orders = servers.into_iter().map(|server| order(fs, server, args.directory.is_some()));
    let mut answers = stream::iter(orders.collect::<Vec<_>>()).buffered(ORDERS_AT_ONCE);
    let mut all = Begun::default();
    while let Some(begun) = answers.next().await.transpose()? {
        all.passes.extend(begun.passes);
        all.left_out.extend(begun.left_out);
    }
    Ok(all)
}

/// A server that can't take the order does not keep the others from scrubbing.
async fn order(fs: &Gfs, listed: ServerDisks, is_for_one_disk: bool) -> Result<Begun> {
    let server = listed.server;
    let refused = |why: String| Ok(Begun { passes: Vec::new(), left_out: vec![why] });
    if !listed.alive {
        return refused(format!("{server} is not responding"));
    }
    let directory = listed.disks.first().filter(|_| is_for_one_disk).map(|disk| &*disk.directory);
    let taken = match fs.admin().scrub_disks(server, directory).await {
        Ok(taken) => taken,
        Err(error) if failed_with!(error, Denied | NotLoggedIn) => return Err(error.into()),
        Err(error) => {
            let why = exit::message_of(&error.into());
            let is_named = why.split(' ').any(|word| word == server.to_string());
            return refused(if is_named { why } else { format!("{server}: {why}") });
        }
    };
    let mut begun = Begun::default();
    for disk in listed.disks {
        if disk.state() == DiskState::Hanging {
            begun.left_out.push(format!("{} hangs", name_of(server, &disk.directory)));
        } else if taken.contains(&disk.directory) {
            let (directory, before) = (disk.directory, disk.health.unwrap_or_default());
            begun.passes.push(Pass { server, directory, before, last_answer: Instant::now() });
        } else {
            begun.left_out.push(format!("{} does not work", name_of(server, &disk.directory)));
        }
    }
    Ok(begun)
}

enum Stage<'a> {
    /// The scrubber's status is unknown while the disk or its server is away.
    Running(Option<ScrubStatus>),
    Ended(&'a DiskHealth),
    GivenUp(&'static str),
}

impl Pass {
    fn stage<'a>(&mut self, all: &'a [ServerDisks]) -> Stage<'a> {
        let (disk, is_alive) = find(all, self.server, &self.directory);
        let away = match disk.map(|disk| (disk.state(), &disk.health)) {
            _ if !is_alive => "is on a server that is not responding",
            None | Some((_, None)) => "is no longer reported",
            Some((DiskState::Failed, _)) => return Stage::GivenUp("has failed"),
            Some((DiskState::Hanging, _)) => "hangs",
            Some((_, Some(health))) if has_ended(&self.before.scrub, &health.scrub) => {
                return Stage::Ended(health);
            }
            Some((_, Some(health))) => {
                self.last_answer = Instant::now();
                return Stage::Running(Some(health.scrub));
            }
        };
        if self.last_answer.elapsed() < AWAY_MAX { Stage::Running(None) } else { Stage::GivenUp(away) }
    }
}

fn has_ended(before: &ScrubStatus, now: &ScrubStatus) -> bool {
    !now.requested && now.last_ended != before.last_ended
}

/// Prints the progress until all passes have ended. Returns why some have not.
async fn follow(session: &Session, mut passes: Vec<Pass>) -> Result<Vec<String>> {
    let (mut given_up, mut has_found_damage, mut last_printed) = (Vec::new(), false, None::<Instant>);
    while !passes.is_empty() {
        tokio::time::sleep(POLL_PERIOD).await;
        let all = session.fs.admin().list_disks().await?;
        let is_due = last_printed.is_none_or(|at| at.elapsed() >= PRINT_PERIOD);
        let (mut verified, mut total) = (0_u64, 0_u64);
        for mut pass in std::mem::take(&mut passes) {
            let name = name_of(pass.server, &pass.directory);
            match pass.stage(&all) {
                Stage::GivenUp(why) => given_up.push(format!("{name} {why}")),
                Stage::Ended(health) => {
                    let found = Found::between(&pass.before, health);
                    has_found_damage |= found != Found::default();
                    let value = PassJson::new(&pass, Some(Figures::Ended(found)));
                    session.print(&value, || format!("{name}: verified, {}", found.describe()))?;
                }
                Stage::Running(scrub) => {
                    let scrub = scrub.unwrap_or_default();
                    verified = verified.saturating_add(scrub.verified_bytes);
                    total = total.saturating_add(scrub.total_bytes.max(scrub.verified_bytes));
                    if is_due && session.json {
                        let ScrubStatus { verified_bytes, total_bytes, .. } = scrub;
                        let figures = Figures::Running { verified_bytes, total_bytes };
                        print_json(&PassJson::new(&pass, Some(figures)))?;
                    }
                    passes.push(pass);
                }
            }
        }
        if is_due && !passes.is_empty() {
            last_printed = Some(Instant::now());
            if !session.json {
                let (disks, verified, total) =
                    (count_of(passes.len() as u64, "disk"), show_bytes(verified), show_bytes(total));
                print_line(&format!("scrubbing {disks}: {verified} of about {total} verified"))?;
            }
        }
    }
    if has_found_damage && !session.json {
        print_line(
            "Damaged blocks are repaired from other replicas. `gfs fsck` names the files that still have some.",
        )?;
    }
    Ok(given_up)
}

fn print_status(session: &Session, servers: &[ServerDisks]) -> Result<()> {
    show::print_gaps(servers);
    if session.json {
        return show::json_lines(servers).try_for_each(|line| print_json(&line));
    }
    let heading = ["server", "directory", "state", "period", "last scrub", "running pass"].map(str::to_owned);
    let rows = servers.iter().flat_map(|server| server.disks.iter().map(|disk| status_row(server, disk)));
    print_line(&table(&[heading].into_iter().chain(rows).collect::<Vec<_>>(), 0..0).join("\n"))
}

fn status_row(server: &ServerDisks, disk: &Disk) -> [String; 6] {
    let of_scrub = |cell: fn(&ScrubStatus) -> String| {
        disk.health.as_ref().map_or_else(|| UNKNOWN.to_owned(), |health| cell(&health.scrub))
    };
    [
        server.server.to_string(),
        escape_controls(&disk.directory),
        show::state_name(server, disk).to_owned(),
        of_scrub(|scrub| show_rough_duration(scrub.period)),
        of_scrub(show::show_last_scrub),
        of_scrub(describe_running_pass),
    ]
}

fn describe_running_pass(scrub: &ScrubStatus) -> String {
    let Some(began) = scrub.began else { return "none".to_owned() };
    let verb = if scrub.requested { "requested" } else { "begun" };
    format!("{} % of {}, {verb} {}", scrub.percent(), show_bytes(scrub.total_bytes), show::show_age(began))
}

#[cfg(test)]
mod tests {
    use gfs_proto::pb;

    use super::*;

    #[test]
    fn pass_has_ended_only_when_the_requested_one_has() {
        let scrub = |last_ended_at, requested| {
            ScrubStatus::from(pb::ScrubStatus { last_ended_at, requested, ..Default::default() })
        };
        let ended = [scrub(5, false), scrub(5, true), scrub(6, true), scrub(7, false)]
            .map(|now| has_ended(&scrub(5, false), &now));
        assert_eq!(ended, [false, false, false, true]);
    }
}
