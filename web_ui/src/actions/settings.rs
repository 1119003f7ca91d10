//! Changes the settings of `gfs set`: quotas, replication, erasure code, time in the trash, versions, and those of a bucket.

use gfs_client::fs::EntryId;
use maud::html;

use super::plan::{Plan, choice, input};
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
    /// The values to choose from, with their labels. Empty if the value is typed.
    options: &'static [(&'static str, &'static str)],
}

#[rustfmt::skip]
const SETTINGS: [Setting; 10] = [
    Setting { name: "replication", shown: "old-replication", label: "Replicas", hint: "Of new files, too. Empty inherits.", nothing: "default", options: &[] },
    Setting { name: "trash", shown: "old-trash", label: "Time in the trash", hint: "Such as 7d or 0s. Empty inherits.", nothing: "default", options: &[] },
    Setting { name: "max-bytes", shown: "old-max-bytes", label: "Quota of bytes", hint: "Such as 500GiB. Empty for no limit.", nothing: "none", options: &[] },
    Setting { name: "max-entries", shown: "old-max-entries", label: "Quota of entries", hint: "Files and directories. Empty for no limit.", nothing: "none", options: &[] },
    Setting { name: "code", shown: "old-code", label: "Erasure code", hint: "Such as 4+2, or none. Empty inherits.", nothing: "default", options: &[] },
    Setting { name: "after", shown: "old-after", label: "Code chunks after", hint: "Time without a write, such as 30d.", nothing: "1d", options: &[] },
    Setting { name: "racks", shown: "old-racks", label: "Lost racks that shards survive", hint: "Empty for as many as replicas.", nothing: "default", options: &[] },
    Setting { name: "versions", shown: "old-versions", label: "Versions", hint: "", nothing: "off", options: &[("off", "Off"), ("on", "On"), ("suspended", "Suspended")] },
    Setting { name: "public", shown: "old-public", label: "Public access", hint: "", nothing: "off", options: &[("off", "Off"), ("read", "Anybody can read"), ("custom", "By its policy")] },
    Setting { name: "expire", shown: "old-expire", label: "Objects expire after", hint: "Such as 30d. Other lifecycle rules stay.", nothing: "off", options: &[] },
];

/// What the user has to accept before a setting gets this value.
fn warning(name: &str, value: &str) -> Option<&'static str> {
    match (name, value) {
        ("public", "read") => Some("Anybody who reaches a gateway can then read the objects, without a key."),
        ("code", "none") => Some("Coded chunks are converted to replicas, which take more space."),
        ("expire", "" | "off") => None,
        ("expire", _) => Some("Objects that are already older than this are deleted within a minute."),
        _ => None,
    }
}

pub(super) async fn change(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let path = checked_path(fields.text("path"))?;
    let entry = context.fs.attributes(path).await?;
    let id = fields.parsed("id").map_or(entry.id, EntryId::from_raw);
    let mut present = vec![entry.replication.map(|count| count.to_string()), entry.trash.map(exact_time)];
    if entry.is_directory() {
        let usage = context.fs.own_usage(path).await?;
        present.extend([usage.bytes_max.map(exact_bytes), usage.entries_max.map(|count| count.to_string())]);
        let coded = entry.coding.filter(|coding| coding.code.is_some());
        present.extend([
            entry.coding.map(|coding| coding.code.map_or_else(|| "none".to_owned(), |code| code.to_string())),
            coded.map(|coding| exact_time(coding.after)),
            coded.and_then(|coding| coding.racks).map(|racks| racks.to_string()),
        ]);
        present.push(Some(entry.versioning.to_string()));
    }
    if let Some(Ok(bucket)) = context.bucket_settings(path, &entry).await {
        present.extend([Some(bucket.public), bucket.expire_days.map(|days| format!("{days}d"))]);
    }
    let mut command = CommandLine::new("set").operand(path).expecting(Some(Expected::Id(id)));
    let mut hidden = vec![("path", path.to_owned()), ("id", id.raw().to_string())];
    let (mut inputs, mut warnings, mut is_changed) = (Vec::new(), Vec::new(), false);
    for (setting, present) in SETTINGS.iter().zip(&present) {
        if context.viewer.is_root_key() && !["versions", "public", "expire"].contains(&setting.name) {
            continue;
        }
        // Only what the user has changed is set, so that the changes of others stay.
        let shown = fields.find(setting.shown).or(present.as_deref()).unwrap_or_default();
        let typed = fields.find(setting.name).unwrap_or(shown).trim();
        let goes_with_code = ["after", "racks"].contains(&setting.name)
            && typed.is_empty()
            && matches!(fields.find("code"), Some("" | "none"));
        if typed != shown && !goes_with_code {
            command = command.operand(format!(
                "{}={}",
                setting.name,
                if typed.is_empty() { setting.nothing } else { typed }
            ));
            warnings.extend(warning(setting.name, typed));
            is_changed = true;
        }
        hidden.push((setting.shown, shown.to_owned()));
        // Only S3 clients store other policies.
        let options = setting.options.iter().filter(|(value, _)| *value != "custom" || shown == "custom");
        inputs.push(match &options.copied().collect::<Vec<_>>()[..] {
            [] => input(setting.label, setting.name, typed, setting.hint),
            options => choice(setting.label, setting.name, typed, options),
        });
    }
    let body = html! { p { strong { (name(path)) } } div.fields { @for input in inputs { (input) } } };
    let lack = (!is_changed).then(|| "Change a setting.".to_owned());
    Ok(Plan {
        body,
        hidden,
        lack,
        warning: Some(warnings.join(" ")).filter(|text| !text.is_empty()),
        ..Plan::new("Settings", "Save", command, format!("Changed the settings of {path}."))
    })
}
