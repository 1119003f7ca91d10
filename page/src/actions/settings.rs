//! Changes the quotas, the replication and the time in the trash of a directory or file.

use gfs_client::fs::EntryId;
use maud::html;

use super::plan::{Plan, input};
use crate::address::Fields;
use crate::context::{Context, checked_path};
use crate::look::values::{exact_bytes, exact_time, name};
use crate::shell::{CommandLine, Expected, Failure};

struct Setting {
    /// As in `gfs set`.
    name: &'static str,
    /// The field with the value that the dialog has first shown.
    shown: &'static str,
    label: &'static str,
    hint: &'static str,
    /// The word that removes the setting.
    nothing: &'static str,
}

#[rustfmt::skip]
const SETTINGS: [Setting; 4] = [
    Setting { name: "replication", shown: "old-replication", label: "Replicas", hint: "Of new files, too. Empty inherits.", nothing: "default" },
    Setting { name: "trash", shown: "old-trash", label: "Time in the trash", hint: "Such as 7d or 0s. Empty inherits.", nothing: "default" },
    Setting { name: "max-bytes", shown: "old-max-bytes", label: "Quota of bytes", hint: "Such as 500GiB. Empty for no limit.", nothing: "none" },
    Setting { name: "max-entries", shown: "old-max-entries", label: "Quota of entries", hint: "Files and directories. Empty for no limit.", nothing: "none" },
];

pub(super) async fn change(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let path = checked_path(fields.text("path"))?;
    let entry = context.fs.attributes(path).await?;
    let id = fields.parsed("id").map_or(entry.id, EntryId::from_raw);
    let mut present = vec![entry.replication.map(|count| count.to_string()), entry.trash.map(exact_time)];
    if entry.is_directory() {
        let usage = context.fs.own_usage(path).await?;
        present.extend([usage.bytes_max.map(exact_bytes), usage.entries_max.map(|count| count.to_string())]);
    }
    let mut command = CommandLine::new("set").operand(path).expecting(Some(Expected::Id(id)));
    let mut hidden = vec![("path", path.to_owned()), ("id", id.raw().to_string())];
    let (mut inputs, mut is_changed) = (Vec::new(), false);
    for (setting, present) in SETTINGS.iter().zip(&present) {
        // Only what the user has changed is set, so that the changes of others stay.
        let shown = fields.find(setting.shown).or(present.as_deref()).unwrap_or_default();
        let typed = fields.find(setting.name).unwrap_or(shown).trim();
        if typed != shown {
            command = command.operand(format!(
                "{}={}",
                setting.name,
                if typed.is_empty() { setting.nothing } else { typed }
            ));
            is_changed = true;
        }
        hidden.push((setting.shown, shown.to_owned()));
        inputs.push(input(setting.label, setting.name, typed, setting.hint));
    }
    let body = html! { p { strong { (name(path)) } } div.fields { @for input in inputs { (input) } } };
    let lack = (!is_changed).then(|| "Change a setting.".to_owned());
    Ok(Plan {
        body,
        hidden,
        lack,
        ..Plan::new("Settings", "Save", command, format!("Changed the settings of {path}."))
    })
}
