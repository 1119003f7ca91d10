//! `gfs master create|list|promote|remove|transfer-leader|recover`

use std::collections::BTreeMap;

use anyhow::Result;
use gfs_client::fs::{Cause, Error, MasterOverview};
use gfs_client::{ClusterDetails, MasterMember, MasterStatus, VolumeDetails};
use gfs_master::raft::{self, StoppedMaster};
use gfs_output::ListedMaster;
use gfs_proto::Environment;
use gfs_proto::id::{MasterId, MasterName};
use gfs_proto::text::{escape_controls, show_bytes};
use gfs_proto::volume::Group;
use serde::Serialize;

use crate::args::{
    Master, MasterCommand, MasterCreate, MasterList, MasterPromote, MasterRecover, MasterRemove,
    MasterTransferLeader, TopSettings,
};
use crate::cmd::cluster::column_widths::ColumnWidths;
use crate::cmd::cluster::volumes;
use crate::config;
use crate::connection::session::{Session, run_connected};
use crate::connection::{master_certificate, quorum_advice};
use crate::exit::{self, failed_with};
use crate::files::remote_path::normalize_path;
use crate::listeners::listen_as_server;
use crate::output::json::{json_structs, to_millis};
use crate::output::results::ClusterResult;
use crate::output::{print_json, print_line, print_value};
use crate::process::shared_directory::make_private_if_unused;
use crate::values::date::show_date_from_ms;
use crate::values::local_path;

pub(crate) async fn run(top: &TopSettings, command: MasterCommand) -> Result<()> {
    match command {
        MasterCommand::Create(args) => create(top, args).await,
        MasterCommand::List(args) => run_connected(top, &args.settings, list, &args).await,
        MasterCommand::Promote(args) => run_connected(top, &args.settings, promote, &args).await,
        MasterCommand::Remove(args) => run_connected(top, &args.settings, remove, &args).await,
        MasterCommand::TransferLeader(args) => {
            run_connected(top, &args.settings, transfer_leader, &args).await
        }
        MasterCommand::Recover(args) => recover(top, &args).await,
    }
}

/// Makes the directory of the first master of a new cluster.
async fn create(top: &TopSettings, args: MasterCreate) -> Result<()> {
    let MasterCreate { data, listen, advertise, new_cluster, volume, masters: join, invited, config, json } =
        args;
    let flags =
        Master { data, listen, advertise, new_cluster, volume, join, invited, config, ..Master::default() };
    let flags = Master { bootstrap: true, ..flags };
    let (config, listen) = config::master_settings(top, flags)?;
    let (data, is_closed, volume) = (config.data.clone(), config.access.closed, config.volume.clone());
    make_private_if_unused(&data);
    let environment = Environment::real();
    let listener = listen_as_server(&environment, &listen, config.advertise.as_deref()).await?;
    let cluster = gfs_master::create(config, environment, listener).await?;
    if json || top.json {
        return print_json(&ClusterResult::Created { cluster: cluster.to_string() });
    }
    let data = data.display();
    if let Some(volume) = volume {
        return print_line(&format!(
            "created the volume {}; it is unavailable until its first master runs\nstart that: gfs master --data {data} --listen {listen}",
            volume.path
        ));
    }
    let next = match is_closed {
        true => format!("then become its administrator: gfs login --data {data}"),
        false => {
            "it is unsecured: whoever reaches a server can do everything (--secured makes a secured cluster)"
                .to_owned()
        }
    };
    print_line(&format!(
        "created cluster {cluster}\nstart its first master: gfs master --data {data} --listen {listen}\n{next}"
    ))
}

async fn list(session: &Session, args: &MasterList) -> Result<()> {
    if let Some(path) = &args.volume {
        let details = volumes::admin_of_volume(&session.fs.admin(), path).await?.cluster_details().await?;
        return print_group(
            session,
            &details,
            Some(normalize_path(path)).filter(|path| path != "/").as_deref(),
        );
    }
    let details = session.fs.admin().partial_cluster_details().await?;
    print_group(session, &details, None)?;
    for VolumeDetails { path, addresses, details, .. } in &details.volumes {
        match details {
            Ok(details) => {
                if !session.json {
                    print_line(&format!("\nvolume {}:", escape_controls(path)))?;
                }
                print_group(session, details, Some(path))?;
            }
            Err(_) if session.json => {}
            Err(_) => print_line(&format!("\n{}", volumes::describe_silence(path, addresses)))?,
        }
    }
    volumes::first_silence(&details).map_or(Ok(()), |silence| Err(Error::from(silence).into()))
}

fn print_group(session: &Session, details: &ClusterDetails, volume: Option<&str>) -> Result<()> {
    let widths = ColumnWidths::fitting_masters(&details.status.masters);
    for master in &details.status.masters {
        session.print(&MasterJson::new(details, master, volume), || as_text(details, master, widths))?;
    }
    if !session.json {
        describe_shared_names(details).iter().try_for_each(|line| print_line(line))?;
        print_line(&describe_fault_tolerance(details))?;
    }
    Ok(())
}

pub(crate) fn role_name(details: &ClusterDetails, master: &MasterStatus) -> &'static str {
    match (master.address == details.status.leader, master.voter) {
        (true, _) => "leader",
        (false, true) => "follower",
        (false, false) => "shadow",
    }
}

fn has_hanging_disk(details: &ClusterDetails, master: &MasterStatus) -> bool {
    details.hanging_masters.contains(&MasterId::from_raw(master.id))
}

/// How far a master is behind the leader, or for how long it has been silent; empty for the leader.
pub(crate) fn describe_lag(details: &ClusterDetails, master: &MasterStatus) -> String {
    match (master.lag, details.silence_of(master.id)) {
        _ if has_hanging_disk(details, master) => "its disk hangs".to_owned(),
        _ if master.address == details.status.leader => String::new(),
        (Some(1), _) => "1 entry behind".to_owned(),
        (Some(lag), _) => format!("{lag} entries behind"),
        (None, Some(silence)) => format!("down for {} s", silence.as_secs()),
        (None, None) => "not heard from".to_owned(),
    }
}

json_structs! {
    struct MasterJson<'a> from (details: &'a ClusterDetails, master: &MasterStatus, volume: Option<&'a str>) {
        master: u64 = master.id,
        #[serde(flatten)]
        listed: ListedMaster = ListedMaster { address: master.address.clone() },
        #[serde(skip_serializing_if = "Option::is_none")]
        volume: Option<&'a str> = volume,
        role: &'static str = role_name(details, master),
        votes: bool = master.voter,
        lag: Option<u64> = master.lag,
        silent_ms: Option<u64> = details.silence_of(master.id).and_then(to_millis),
        free_bytes: Option<u64> = master.free_bytes,
        release: Option<&'a str> = details.release_of_master(master.id),
        name: String = MasterId::from_raw(master.id).name().to_string(),
    }
}

fn as_text(details: &ClusterDetails, master: &MasterStatus, widths: ColumnWidths) -> String {
    let role = role_name(details, master);
    let state = describe_lag(details, master);
    let free = master.free_bytes.map_or_else(String::new, |bytes| format!("{} free", show_bytes(bytes)));
    let id = MasterId::from_raw(master.id).name();
    let ColumnWidths { name, address } = widths;
    format!("{id:<name$} {:<address$} {role:<9} {state:<20} {free:>15}", master.address)
}

/// How many more masters may fail before none can lead.
fn describe_fault_tolerance(details: &ClusterDetails) -> String {
    let voters: Vec<_> = details.status.masters.iter().filter(|master| master.voter).collect();
    let answering = voters
        .iter()
        .filter(|master| master.lag.is_some() || master.address == details.status.leader)
        .filter(|master| !has_hanging_disk(details, master))
        .count();
    let spare = answering.saturating_sub(voters.len() / 2 + 1);
    let more = if answering < voters.len() { " more" } else { "" };
    match spare {
        0 => format!("{}: can't tolerate the loss of any{more}", describe_voter_count(voters.len())),
        spare => format!("{}: can tolerate the loss of {spare}{more}", describe_voter_count(voters.len())),
    }
}

fn describe_voter_count(count: usize) -> String {
    if count == 1 { "1 master votes".to_owned() } else { format!("{count} masters vote") }
}

#[derive(Serialize)]
struct GroupChangeJson<'a> {
    #[serde(flatten)]
    change: BTreeMap<&'a str, MasterId>,
    voters: usize,
}

/// Prints what was done, and how many masters vote now.
fn print_group_change(session: &Session, what: &str, master: MasterId, group: &[MasterMember]) -> Result<()> {
    let count = group.iter().filter(|member| member.voter).count();
    session.print(&GroupChangeJson { change: BTreeMap::from([(what, master)]), voters: count }, || {
        let spare = count.saturating_sub(count / 2 + 1);
        let may_fail = if spare == 0 { "can't lose any".into() } else { format!("can lose {spare}") };
        format!("{} is {what}; {}: {may_fail}", master.name(), describe_voter_count(count))
    })
}

/// The details of the root group, and of each volume that has answered.
fn groups_of(details: &ClusterDetails) -> impl Iterator<Item = &ClusterDetails> {
    std::iter::once(details).chain(details.volumes.iter().filter_map(|volume| volume.details.as_ref().ok()))
}

fn present_masters(details: &ClusterDetails) -> impl Iterator<Item = &MasterStatus> {
    groups_of(details).flat_map(|group| &group.status.masters)
}

/// The present and former masters with this name. Former ones count, so that a name never comes to mean another master.
fn masters_named(details: &ClusterDetails, name: MasterName) -> Vec<MasterId> {
    let present = present_masters(details).map(|master| MasterId::from_raw(master.id));
    let former = groups_of(details).flat_map(|group| group.former_masters.iter().copied());
    present.chain(former).filter(|id| id.name() == name).collect()
}

/// Tells masters with the same name apart, by their ids and addresses.
fn describe_namesakes(details: &ClusterDetails, name: MasterName) -> String {
    let describe = |id: MasterId| match present_masters(details).find(|master| master.id == id.raw()) {
        Some(master) => format!("{id} at {}", master.address),
        None => format!("{id} (removed)"),
    };
    let masters: Vec<String> = masters_named(details, name).into_iter().map(describe).collect();
    format!("{name} is the name of several masters: {}", masters.join(", "))
}

/// A line for each name in the list of masters that commands would refuse as ambiguous.
pub(crate) fn describe_shared_names(details: &ClusterDetails) -> Vec<String> {
    let present = present_masters(details).map(|master| MasterId::from_raw(master.id));
    let is_first_of_several =
        |id: &MasterId| matches!(masters_named(details, id.name())[..], [first, _, ..] if first == *id);
    present.filter(is_first_of_several).map(|id| describe_namesakes(details, id.name())).collect()
}

fn only_master_named(details: &ClusterDetails, name: MasterName) -> Result<MasterId> {
    match masters_named(details, name)[..] {
        [] => Err(unknown_master_error(name)),
        [id] => Ok(id),
        _ => Err(exit::error_with_advice(
            exit::USAGE,
            describe_namesakes(details, name),
            "run the command again with one of these ids",
        )),
    }
}

/// The id of the master that the user has named.
async fn look_up_master(session: &Session, name: MasterName, volume: Option<&str>) -> Result<MasterId> {
    let admin = session.fs.admin();
    if let Some(path) = volume {
        let details = volumes::admin_of_volume(&admin, path).await?.cluster_details().await?;
        return match name {
            MasterName::Id(id) if masters_named(&details, id.name()).contains(&id) => Ok(id),
            MasterName::Id(_) => Err(unknown_master_error(name)),
            MasterName::Short(_) => only_master_named(&details, name),
        };
    }
    if let MasterName::Id(id) = name {
        return Ok(id);
    }
    let details = admin.partial_cluster_details().await?;
    if let Some(silence) = volumes::first_silence(&details) {
        // The name may mean a master of a silent volume, even if another group has it, too.
        let mut silent =
            admin.overview().await?.volumes.into_iter().filter(|volume| volume.leader.is_empty());
        let is_named = |master: &MasterOverview| master.name == name.to_string();
        if masters_named(&details, name).is_empty()
            || silent.any(|volume| volume.masters.iter().any(is_named))
        {
            return Err(Error::from(silence).into());
        }
    }
    only_master_named(&details, name)
}

fn unknown_master_error(name: MasterName) -> anyhow::Error {
    let what = Cause::NotFound { what: format!("master {name}") };
    exit::error_with_advice(exit::NOT_FOUND, what, "`gfs master list` shows the masters")
}

fn explain_unknown_master(error: Error, name: MasterName) -> anyhow::Error {
    if failed_with!(error, NotFound) { unknown_master_error(name) } else { error.into() }
}

async fn promote(session: &Session, args: &MasterPromote) -> Result<()> {
    let master = look_up_master(session, args.master, args.volume.as_deref()).await?;
    let group = session.fs.admin().promote_master(master).await;
    let group = group.map_err(|error| explain_unknown_master(error, args.master))?;
    print_group_change(session, "promoted", master, &group)
}

async fn remove(session: &Session, args: &MasterRemove) -> Result<()> {
    let master = look_up_master(session, args.master, args.volume.as_deref()).await?;
    let group = session.fs.admin().remove_master(master).await;
    let group = group.map_err(|error| explain_unknown_master(error, args.master))?;
    print_group_change(session, "removed", master, &group)
}

async fn transfer_leader(session: &Session, args: &MasterTransferLeader) -> Result<()> {
    let admin = session.fs.admin();
    let leader = match args.master {
        Some(name) => {
            let master = look_up_master(session, name, args.volume.as_deref()).await?;
            admin.transfer_leader(Some(master)).await.map_err(|error| explain_unknown_master(error, name))?
        }
        None => {
            let group = volumes::admin_of_volume(&admin, args.volume.as_deref().unwrap_or("/")).await?;
            group.transfer_leader(None).await?
        }
    };
    session.print(&ClusterResult::Leader { leader: &leader }, || format!("{leader} leads"))
}

/// Makes a stopped master the only one of its cluster.
async fn recover(top: &TopSettings, args: &MasterRecover) -> Result<()> {
    let environment = Environment::real();
    let data = local_path::resolve_directory(&args.data)?;
    let survivor = raft::inspect_directory(&data, &environment).await?;
    let others: Vec<String> = other_members(&survivor).map(|member| member.address.clone()).collect();
    let net = master_certificate::environment(&data)?.map_or_else(|| environment.net.clone(), |own| own.net);
    if let Some(running) = quorum_advice::find_running_master(net, &others, survivor.cluster).await {
        let what = format!("another master of this cluster runs at {running}");
        let step = format!(
            "start the missing masters if you can; if too few are left, stop {running}, too, and run this command on the master that has the \
             highest term and log entry"
        );
        return Err(exit::error_with_advice(exit::OTHER, what, step));
    }
    let is_json = args.json || top.json;
    print_value(is_json, &SurvivorJson::new(&survivor, args.give_up), || survivor_as_text(&survivor))?;
    if !args.give_up {
        if !is_json {
            print_line("nothing was changed: add --give-up to make this master the only one")?;
        }
        return Ok(());
    }
    let founded = raft::recover_from_directory(&data, &environment).await?;
    if !is_json {
        let flags =
            if Group::of_id(founded.master.raw()).is_root() { "--join" } else { "--volume PATH --join" };
        print_line(&format!(
            "this master is {} now, and the only one: start it, then the others with empty directories and {flags}",
            founded.master.name()
        ))?;
    }
    Ok(())
}

fn other_members(survivor: &StoppedMaster) -> impl Iterator<Item = &raft::Member> {
    survivor.members.iter().filter(|member| member.id != survivor.id)
}

json_structs! {
    struct MemberJson<'a> from (member: &'a raft::Member) {
        master: u64 = member.id.raw(),
        address: &'a str = &member.address,
    }

    struct SurvivorJson<'a> from (survivor: &'a StoppedMaster, recovered: bool) {
        cluster: String = survivor.cluster.to_string(),
        master: u64 = survivor.id.raw(),
        term: u64 = survivor.last.0,
        entry: u64 = survivor.last.1.raw(),
        date_ms: u64 = survivor.date.raw(),
        given_up: Vec<MemberJson<'a>> = other_members(survivor).map(MemberJson::new).collect(),
        recovered: bool = recovered,
    }
}

fn survivor_as_text(survivor: &StoppedMaster) -> String {
    let (term, entry) = survivor.last;
    let date = show_date_from_ms(survivor.date.raw());
    let mut lines = vec![
        format!("{} of cluster {}", survivor.id.name(), survivor.cluster),
        format!("knows everything up to term {term}, log entry {}, of {date}", entry.raw()),
    ];
    let others = other_members(survivor);
    lines.extend(others.map(|member| format!("to be given up: {} at {}", member.id.name(), member.address)));
    lines.push("may be lost: changes that the other masters acknowledged after this log entry".to_owned());
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use gfs_client::ClusterStatusReply;

    use super::*;

    const OLDER: u64 = 1_963_621_714_379;
    const NEWER: u64 = 1_987_924_314_379;
    const NAME: MasterName = MasterName::Short(4379);

    fn cluster(present: &[u64], former: &[u64]) -> ClusterDetails {
        let master = |(at, id): (usize, &u64)| MasterStatus {
            id: *id,
            address: format!("h{at}:1"),
            ..Default::default()
        };
        let masters = present.iter().enumerate().map(master).collect();
        let mut details = ClusterDetails::from(ClusterStatusReply { masters, ..Default::default() });
        details.former_masters = former.iter().copied().map(MasterId::from_raw).collect();
        details
    }

    #[test]
    fn short_name_finds_a_present_or_former_master() {
        for details in [cluster(&[4379, NEWER, NEWER + 1], &[]), cluster(&[1], &[NEWER])] {
            assert_eq!(only_master_named(&details, NAME).unwrap().raw(), NEWER);
            assert_eq!(describe_shared_names(&details), Vec::<String>::new());
        }
        let unknown = only_master_named(&cluster(&[4379], &[]), NAME).unwrap_err();
        assert_eq!(exit::code_of(&unknown), exit::NOT_FOUND);
    }

    #[test]
    fn shared_name_is_refused_and_listed_with_the_ids() {
        for (details, masters) in [
            (cluster(&[OLDER, NEWER], &[]), "m1963621714379 at h0:1, m1987924314379 at h1:1"),
            (cluster(&[NEWER], &[OLDER]), "m1987924314379 at h0:1, m1963621714379 (removed)"),
        ] {
            let text = format!("m-4379 is the name of several masters: {masters}");
            let refused = only_master_named(&details, NAME).unwrap_err();
            assert_eq!((exit::code_of(&refused), &refused.to_string()), (exit::USAGE, &text));
            assert_eq!(describe_shared_names(&details), [text]);
        }
    }
}
