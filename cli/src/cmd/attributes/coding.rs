//! The settings `code`, `after` and `racks` of `gfs set`. The masters store them as one rule.

use anyhow::Result;
use gfs_client::fs::{Attributes, Changes, Code, Coding, Gfs, Usage};
use gfs_proto::time::to_millis;

use crate::exit::usage_error;
use crate::output::json::json_structs;
use crate::values::code_fit::describe_misfits;
use crate::values::entry_setting::Setting;
use crate::values::units::show_duration;

pub(super) async fn change(fs: &Gfs, path: &str, entry: &Attributes, settings: &[Setting]) -> Result<()> {
    if !settings.iter().any(|setting| setting.is_of_coding()) {
        return Ok(());
    }
    if !entry.is_directory() {
        return Err(usage_error(format!("{path} is not a directory: erasure codes are set on directories")));
    }
    let coding = merge(fs.own_usage(entry).await?.coding, settings).map_err(usage_error)?;
    fs.change(entry, Changes::new().coding(coding)).await.map_err(|error| error.named(path))?;
    Ok(())
}

/// The rule that results from `settings`. What they leave out stays as in the rule that applies at present.
fn merge(present: Option<Coding>, settings: &[Setting]) -> Result<Option<Coding>, &'static str> {
    let (mut coding, mut after, mut racks) = (present, None, None);
    for setting in settings {
        if let Setting::Code(code) = *setting {
            let kept = present.filter(|present| present.code.is_some());
            let with_kept = |new: Coding| kept.map_or(new, |kept| new.after(kept.after).racks(kept.racks));
            coding = Some(code.map(Coding::new).map_or(Coding::none(), with_kept));
        } else if *setting == Setting::InheritedCode {
            coding = None;
        } else if let Setting::After(time) = *setting {
            after = Some(time);
        } else if let Setting::Racks(count) = *setting {
            racks = Some(count);
        }
    }
    match coding.filter(|coding| coding.code.is_some()) {
        Some(coding) => {
            Ok(Some(coding.after(after.unwrap_or(coding.after)).racks(racks.unwrap_or(coding.racks))))
        }
        None if after.is_none() && racks.is_none() => Ok(coding),
        None => Err("the settings `after` and `racks` need an erasure code: add one, such as code=4+2"),
    }
}

/// Why the code that was just set has to wait. The change is made, so an error here must not fail the command.
pub(super) async fn notes_after(fs: &Gfs, entry: &Attributes, settings: &[Setting]) -> Option<Vec<String>> {
    settings.iter().find(|setting| setting.is_of_coding() || matches!(setting, Setting::Replication(_)))?;
    let usage = fs.own_usage(entry).await.ok()?;
    Some(describe_misfits(usage.coding?, usage.replication?, &fs.admin().overview().await.ok()?))
}

json_structs! {
    pub(super) struct CodingJson from (entry: &Attributes, coding: Coding) {
        code: Option<Code> = coding.code,
        after_ms: u64 = to_millis(coding.after),
        racks: Option<u32> = coding.racks,
        inherited: bool = entry.coding.is_none(),
    }
}

pub(super) fn line_of(entry: &Attributes, usage: &Usage) -> Option<String> {
    let coding = usage.coding?;
    let racks = coding.racks.map(|racks| format!(" racks={racks}")).unwrap_or_default();
    let code = coding.code.map(|code| format!("{code} after={}{racks}", show_duration(coding.after)));
    let source = if entry.coding.is_none() { ", from a directory above" } else { "" };
    Some(format!("  code         {}{source}", code.as_deref().unwrap_or("none")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn merged(present: Option<Coding>, line: &str) -> Result<Option<Coding>, &'static str> {
        merge(present, &line.split(' ').map(|word| Setting::parse(word).unwrap()).collect::<Vec<_>>())
    }

    #[test]
    fn parts_that_are_left_out_keep_their_values() {
        let code = |text: &str| Coding::new(text.parse().unwrap());
        let present = code("4+2").after(Duration::ZERO);
        assert_eq!(merged(None, "after=0s code=4+2"), Ok(Some(present)));
        assert_eq!(merged(Some(present), "racks=1"), Ok(Some(present.racks(1))));
        assert_eq!(merged(Some(present), "code=8+3"), Ok(Some(code("8+3").after(Duration::ZERO))));
        assert_eq!(merged(Some(Coding::none()), "code=8+3"), Ok(Some(code("8+3"))));
        assert_eq!(merged(Some(present), "code=none"), Ok(Some(Coding::none())));
        assert_eq!(merged(Some(present), "code=default"), Ok(None));
        assert!(merged(None, "after=1d").is_err() && merged(Some(present), "code=none racks=1").is_err());
    }
}
