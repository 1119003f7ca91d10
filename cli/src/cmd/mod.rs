//! The commands, in a folder for each topic. A new command gets its flags in `args/`, a file here, and a line in
//! [`run`].
//!
//! May use: `args`, `config`, `connection`, `copy`, `exit`, `files`, `listeners`, `output`, `process`, `values`.

pub(crate) mod access;
mod attributes;
pub(crate) mod backup;
pub(crate) mod cluster;
mod completions_and_man;
mod diagnose;
mod events;
mod hadoop;
mod listing;
mod locks;
mod namespace;
pub(crate) mod serve;
pub(crate) mod standby;
mod sync;
mod traces;
mod transfer;
mod versions;
mod volume;
mod watch;
mod web_ui;

use anyhow::Result;

use self::access::{login, s3_keys, securing, share_links, user_and_invite};
use self::attributes::{chmod, chown, set, tag, touch, truncate};
use self::backup::{backup_and_restore, key_files};
use self::cluster::{chunks, chunkservers, compare, df, disks, fsck, masters, settings, status};
use self::diagnose::{bundle, calls, explain, log};
use self::listing::{du, find, ls, stat};
use self::locks::{command_guard, list_and_end, lock};
use self::namespace::{ln, mkdir, mv, rm, snapshot, trash, undelete};
use self::serve::{dev, gateway, master_and_chunkserver, mount, single};
use self::traces::{slow, stats};
use self::transfer::{append, cat, get, put};
use crate::args::{self, Cli, Command};
use crate::connection::session::{Session, run_allowing_stale_reads, run_connected};

pub(crate) async fn run(cli: Cli) -> Result<()> {
    let top = cli.settings;
    match cli.command {
        Command::Dev(args) => dev::run(args::Dev { json: args.json || top.json, ..args }).await,
        Command::Single(args) => Box::pin(single::run(&top, *args)).await,
        Command::Health(args) => single::health::run(args).await,
        Command::Master(args::Master { command: Some(command), .. }) => masters::run(&top, command).await,
        Command::Master(args) => master_and_chunkserver::run_master(&top, args).await,
        Command::Chunkserver(args) => master_and_chunkserver::run_chunkserver(&top, args).await,
        Command::DetachDisk(args) => master_and_chunkserver::detach_disk(&top, &args),
        Command::WatchChunkserver(args) => master_and_chunkserver::watch_chunkserver(&args).await,
        Command::Gateway(args) => gateway::run(&top, args).await,
        Command::Key(args) => s3_keys::run(&top, args).await,
        Command::Watch(args) => run_connected(&top, &args.settings, events::watch::run, &args).await,
        Command::Webhook(args) => events::webhook::run(&top, args).await,
        Command::Ls(args) => run_allowing_stale_reads(&top, &args.settings, ls::run, &args).await,
        Command::Mount(args) => mount::run(&top, args).await,
        Command::Page(args) if args.login => Box::pin(web_ui::run_with_login(&top, &args)).await,
        Command::Page(args) => run_connected(&top, &args.settings, web_ui::run, &args).await,
        Command::Mkdir(args) => run_connected(&top, &args.settings, mkdir::run, &args).await,
        Command::Put(args) => {
            Session::connect_with_durability(&top, &args.settings, args.durability)
                .await?
                .run_and_close(put::run, &args)
                .await
        }
        Command::Get(args) => run_allowing_stale_reads(&top, &args.settings, get::run, &args).await,
        Command::Sync(args) => Box::pin(sync::run(&top, *args)).await,
        Command::Cat(args) => run_allowing_stale_reads(&top, &args.settings, cat::run, &args).await,
        Command::Append(args) => {
            Session::connect_with_durability(&top, &args.settings, args.durability)
                .await?
                .run_and_close(append::run, &args)
                .await
        }
        Command::Stat(args) => run_allowing_stale_reads(&top, &args.settings, stat::run, &args).await,
        Command::Find(args) => run_allowing_stale_reads(&top, &args.settings, find::run, &args).await,
        Command::Du(args) => run_allowing_stale_reads(&top, &args.settings, du::run, &args).await,
        Command::Ln(args) => run_connected(&top, &args.settings, ln::run, &args).await,
        Command::Chmod(args) => run_connected(&top, &args.settings, chmod::run, &args).await,
        Command::Chown(args) => run_connected(&top, &args.settings, chown::run, &args).await,
        Command::Touch(args) => run_connected(&top, &args.settings, touch::run, &args).await,
        Command::Truncate(args) => run_connected(&top, &args.settings, truncate::run, &args).await,
        Command::Set(args) => run_connected(&top, &args.settings, set::run, &args).await,
        Command::Tag(args) => run_connected(&top, &args.settings, tag::run, &args).await,
        Command::Snapshot(args) => run_connected(&top, &args.settings, snapshot::run, &args).await,
        Command::Mv(args) => run_connected(&top, &args.settings, mv::run, &args).await,
        Command::Rm(args) => run_connected(&top, &args.settings, rm::run, &args).await,
        Command::Undelete(args) => run_connected(&top, &args.settings, undelete::run, &args).await,
        Command::Retain(args) => run_connected(&top, &args.settings, versions::retain::run, &args).await,
        Command::Trash(args::Trash::List(args)) => {
            run_allowing_stale_reads(&top, &args.settings, trash::list, &args).await
        }
        Command::Trash(args::Trash::Empty(args)) => {
            run_connected(&top, &args.settings, trash::empty, &args).await
        }
        Command::Lock(args) => run_connected(&top, &args.settings, lock::run, &args).await,
        Command::Locks(args) => run_connected(&top, &args.settings, list_and_end::run, &args).await,
        Command::WatchLockedJob => command_guard::run().await,
        Command::Chunks(args) => run_allowing_stale_reads(&top, &args.settings, chunks::run, &args).await,
        Command::Fsck(args) => run_connected(&top, &args.settings, fsck::run, &args).await,
        Command::Explain(args) => run_connected(&top, &args.settings, explain::run, &args).await,
        Command::Calls(args) => calls::run(&top, &args),
        Command::Log(args) => run_connected(&top, &args.settings, log::run, &args).await,
        Command::Debug(args::DebugCommand::Bundle(args)) => bundle::run(&top, &args).await,
        Command::Df(args) => run_connected(&top, &args.settings, df::run, &args).await,
        Command::Slow(args) => slow::run(&top, &args).await,
        Command::Stats(args) => stats::run(&top, &args).await,
        Command::Backup(args) => run_connected(&top, &args.settings, backup_and_restore::backup, &args).await,
        Command::BackupKey(args) => key_files::run(&top, &args).await,
        Command::Restore(args) => backup_and_restore::restore(&top, &args).await,
        Command::Server(args) => chunkservers::run(&top, args).await,
        Command::Disk(args) => disks::run(&top, args).await,
        Command::Scrub(args) => run_connected(&top, &args.settings, disks::scrub::run, &args).await,
        Command::OkToStop(args) => run_connected(&top, &args.settings, chunkservers::ok_to_stop, &args).await,
        Command::Cluster(command) => Box::pin(run_cluster_command(&top, command)).await,
        Command::Standby(args) => Box::pin(standby::run(&top, args)).await,
        Command::Volume(args) => volume::run(&top, args).await,
        Command::Top(args) => watch::top::run(&top, &args).await,
        Command::Notify(args) => watch::notify::run(&top, &args).await,
        Command::Login(args) => login::login(&top, &args).await,
        Command::Logout(args) => login::logout(&top, &args),
        Command::Whoami(args) => run_connected(&top, &args.settings, login::whoami, &args).await,
        Command::User(args) => user_and_invite::run(&top, args).await,
        Command::Share(args) => share_links::run(&top, args).await,
        Command::Invite(args) => run_connected(&top, &args.settings, user_and_invite::invite, &args).await,
        Command::Access(args) => securing::run(&top, args).await,
        Command::Hadoop(args::Hadoop::Config(args)) => {
            run_connected(&top, &args.settings, hadoop::print_config, &args).await
        }
        Command::Completions(args) => completions_and_man::print_completions(args.shell),
        Command::Man(args) => completions_and_man::write_man_pages(&args.dir),
    }
}

async fn run_cluster_command(top: &args::TopSettings, command: args::Cluster) -> Result<()> {
    match command {
        args::Cluster::Status(args) => status::run(top, &args).await,
        args::Cluster::Set(args) => {
            run_connected(top, &args.settings, settings::change_settings, &args).await
        }
        args::Cluster::Compare(args) => run_connected(top, &args.settings, compare::run, &args).await,
        args::Cluster::Forget(args) => {
            run_connected(top, &args.settings, chunkservers::forget_server, &args).await
        }
    }
}
