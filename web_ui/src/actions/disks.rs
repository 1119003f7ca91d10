//! Drains and scrubs disks.

use gfs_proto::id::ServerId;
use maud::{Html, html};

use super::plan::Plan;
use crate::address::Fields;
use crate::look::values::name;
use crate::shell::{CommandLine, Failure};

const FIELDS: [&str; 2] = ["server", "directory"];

struct NamedDisk {
    server: ServerId,
    directory: String,
}

impl NamedDisk {
    fn of(fields: &Fields) -> Result<Self, Failure> {
        Ok(Self {
            server: ServerId::from_raw(fields.required("server")?),
            directory: fields.required("directory")?,
        })
    }

    fn command(&self, verb: &'static str) -> CommandLine {
        CommandLine::new(verb).operand(self.server.to_string()).operand(&self.directory)
    }

    fn markup(&self) -> Html {
        html! { strong { (name(&self.directory)) } " of " strong { (self.server.to_string()) } }
    }

    fn done(&self, what: &str) -> String {
        format!("{} of {} {what}.", self.directory, self.server)
    }
}

pub(super) fn drain(fields: &Fields) -> Result<Plan, Failure> {
    let disk = NamedDisk::of(fields)?;
    let body = html! {
        p { "The replicas on " (disk.markup()) " move to its other disks, or else to other servers. The disk gets no new ones until you undrain it." }
    };
    let command = disk.command("disk drain").flag_if(true, "--no-wait");
    let plan = Plan::new("Drain this disk?", "Drain", command, disk.done("is being drained"));
    Ok(Plan { body, ..plan }.keeping(fields, &FIELDS))
}

pub(super) fn undrain(fields: &Fields) -> Result<Plan, Failure> {
    let disk = NamedDisk::of(fields)?;
    let body = html! { p { (disk.markup()) " gets new replicas again. If it was failing, it is trusted until it has had as many new errors." } };
    let command = disk.command("disk undrain");
    let plan = Plan::new("Undrain this disk?", "Undrain", command, disk.done("gets new replicas again"));
    Ok(Plan { body, ..plan }.keeping(fields, &FIELDS))
}

/// Without a server, all disks are scrubbed.
pub(super) fn scrub(fields: &Fields) -> Result<Plan, Failure> {
    let (title, subject, command, done) = if fields.has("server") {
        let disk = NamedDisk::of(fields)?;
        ("Scrub this disk?", disk.markup(), disk.command("scrub"), disk.done("is being scrubbed"))
    } else {
        (
            "Scrub all disks?",
            html! { "all disks" },
            CommandLine::new("scrub"),
            "All disks are being scrubbed.".to_owned(),
        )
    };
    let body = html! {
        p { "Every byte on " (subject) " is verified now, and damage is repaired from other replicas. Clients come first." }
    };
    Ok(Plan { body, ..Plan::new(title, "Scrub", command.flag_if(true, "--no-wait"), done) }
        .keeping(fields, &FIELDS))
}
