//! Settings files: TOML whose keys have the names of the flags. Values mean the same as in a flag, whether
//! they are written as text, number or list. The definitions of the flags parse them.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Arg, ArgAction, Args, Command, CommandFactory};
use gfs_proto::access::EncodedText;
use toml::de::{DeTable, DeValue};

use crate::args::{Cli, Layer, LogFormat, parse_log_format};
use crate::exit::usage_error;
use crate::values::data_directories::Directories;
use crate::values::local_path;
use crate::values::units::parse_switch;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ProgramKind {
    /// Every command for users.
    Commands,
    Master,
    Chunkserver,
    Gateway,
}

impl ProgramKind {
    pub(crate) const ALL: [Self; 4] = [Self::Commands, Self::Master, Self::Chunkserver, Self::Gateway];

    /// The section with the settings of this program, in a file that several programs share.
    fn section(self) -> &'static str {
        match self {
            Self::Commands => "client",
            Self::Master => "master",
            Self::Chunkserver => "chunkserver",
            Self::Gateway => "gateway",
        }
    }

    fn display_name(self) -> String {
        if self == Self::Commands { "user commands".to_owned() } else { format!("`gfs {}`", self.section()) }
    }

    /// The long flags of this program.
    pub(crate) fn setting_names(self) -> Vec<String> {
        let gfs = Cli::command();
        let command = if self == Self::Commands { Some(&gfs) } else { gfs.find_subcommand(self.section()) };
        command.into_iter().flat_map(Command::get_arguments).filter_map(key_of).map(str::to_owned).collect()
    }
}

/// The key of a flag in a settings file, if it has one.
fn key_of(flag: &Arg) -> Option<&str> {
    flag.get_long().filter(|name| !["config", "help", "version", "default-rack"].contains(name))
}

#[derive(Debug)]
struct SettingValue {
    /// The value as text: one element, or one for each item of a list.
    texts: Vec<String>,
    is_list: bool,
    line: usize,
}

impl SettingValue {
    fn only_text(&self) -> Result<&str, String> {
        match &self.texts[..] {
            [text] => Ok(text),
            texts => Err(format!("{} values are given, but only one can be used", texts.len())),
        }
    }

    /// The words of a command line that give this value to `flag`, whose name is `key`.
    fn as_arguments(&self, key: &str, flag: &Arg) -> Result<Vec<OsString>, String> {
        let name = OsString::from(format!("--{key}"));
        let value_type = flag.get_value_parser().type_id();
        let values: Vec<OsString> = if !flag.get_action().takes_values() {
            return Ok(Vec::from_iter(parse_switch(self.only_text()?)?.then_some(name)));
        } else if value_type == TypeId::of::<Directories>() && self.is_list {
            // A single text is split at commas, as in the flag; items of a list are not.
            self.texts.iter().map(|text| Directories::escape(Path::new(text))).collect()
        } else if matches!(flag.get_action(), ArgAction::Append) {
            self.texts.iter().map(Into::into).collect()
        } else if value_type == TypeId::of::<PathBuf>() {
            // An empty path counts as unset, unless that would turn TLS off.
            let text = self.only_text()?;
            Vec::from_iter((!text.trim().is_empty() || key.starts_with("tls-")).then(|| text.into()))
        } else {
            vec![self.only_text()?.trim().into()]
        };
        Ok(values.into_iter().map(|value| [name.clone(), value].join("=".as_ref())).collect())
    }
}

/// The settings of a file. Each is removed when the program takes it, so those left at the end are unknown ones.
#[derive(Debug)]
pub(crate) struct SettingsFile {
    /// The file's name in error messages.
    name: String,
    program: ProgramKind,
    settings: BTreeMap<String, SettingValue>,
    /// Whether all settings in the file belong to other programs, apart from those that all programs have.
    is_for_other_programs: bool,
}

impl SettingsFile {
    /// Reads a file; without a path, there are no settings. `is_shared` means that the path comes from
    /// `GFS_CONFIG`, which all gfs programs read, so the file may be meant for another program.
    pub(crate) fn read(path: Option<&Path>, program: ProgramKind, is_shared: bool) -> Result<Self> {
        // An empty GFS_CONFIG= counts as unset.
        let Some(path) = path.filter(|path| !path.as_os_str().is_empty()) else {
            return Self::parse("", String::new(), program, false);
        };
        let path = local_path::resolve(path)?;
        let source = if is_shared { " (named by GFS_CONFIG)" } else { "" };
        let name = format!("settings file {}{source}", path.display());
        let bytes = std::fs::read(&path).with_context(|| name.clone())?;
        let text = decode_utf8_or_utf16(&bytes).map_err(|what| usage_error(format!("{name}: {what}")))?;
        Self::parse(&text, name, program, is_shared)
    }

    pub(crate) fn parse(text: &str, name: String, program: ProgramKind, is_shared: bool) -> Result<Self> {
        let cleaned = clean_pasted_text(text);
        let (text, table) = match DeTable::parse(text) {
            Ok(table) => (text, table),
            Err(error) => match DeTable::parse(&cleaned) {
                Ok(table) => (&*cleaned, table),
                Err(_) => return Err(usage_error(format!("{name}: {}", error.to_string().trim_end()))),
            },
        };
        let mut file = Self { name, program, settings: BTreeMap::new(), is_for_other_programs: false };
        let mut own = None;
        for (key, value) in table.get_ref() {
            let line = line_number_at(text.as_bytes(), key.span().start);
            let name = normalize_key(key.get_ref());
            let Some(section) = value.get_ref().as_table() else {
                file.add_setting(name, value.get_ref(), line)?;
                continue;
            };
            if name == program.section() {
                own = Some(section);
            } else if !ProgramKind::ALL.iter().any(|other| other.section() == name) {
                let sections = ProgramKind::ALL.map(ProgramKind::section).join(", ");
                let what = format!(
                    "there is no section {name}: the valid sections are {sections}; most settings files need no section at all"
                );
                return Err(file.error_at_line(line, &what));
            }
        }
        file.is_for_other_programs = is_shared && file.is_for_other_programs();
        // Settings in the program's own section override those at the top level.
        let mut general = std::mem::take(&mut file.settings);
        for (key, value) in own.into_iter().flatten() {
            let line = line_number_at(text.as_bytes(), key.span().start);
            file.add_setting(normalize_key(key.get_ref()), value.get_ref(), line)?;
        }
        general.append(&mut file.settings);
        file.settings = general;
        Ok(file)
    }

    fn add_setting(&mut self, key: String, value: &DeValue<'_>, line: usize) -> Result<()> {
        // Like the flag --secured, the setting has an alias.
        let key = if key == "closed" { "secured".to_owned() } else { key };
        let texts = match value.as_array() {
            Some(items) => items.iter().map(|item| value_as_text(item.get_ref())).collect(),
            None => value_as_text(value).map(|text| vec![text]),
        };
        let Some(texts) = texts else {
            let what = format!("{key}: write a text in quotes, a number or a list of texts");
            return Err(self.error_at_line(line, &what));
        };
        let setting = SettingValue { texts, is_list: value.is_array(), line };
        if self.settings.insert(key.clone(), setting).is_some() {
            return Err(self.error_at_line(line, &format!("{key} is set twice")));
        }
        Ok(())
    }

    fn error_at_line(&self, line: usize, what: &str) -> anyhow::Error {
        usage_error(format!("{}, line {line}: {what}", self.name))
    }

    /// Takes a setting out of the file, and parses it.
    fn take<T>(
        &mut self,
        key: &str,
        parse: impl FnOnce(&SettingValue) -> Result<T, String>,
    ) -> Result<Option<T>> {
        let Some(setting) = self.settings.remove(key) else { return Ok(None) };
        parse(&setting).map(Some).map_err(|what| self.error_at_line(setting.line, &format!("{key}: {what}")))
    }

    pub(crate) fn take_log_format(&mut self) -> Result<Option<LogFormat>> {
        self.take("log", |setting| parse_log_format(setting.only_text()?))
    }

    /// Parses the settings as the flags of `T`, and refuses unknown ones. Each is parsed alone: the error can then
    /// name its line, and a file may have settings whose flags exclude each other.
    pub(crate) fn into_flags<T: Args + Layer + Default>(mut self) -> Result<T> {
        // Lists in a file are split later, and more leniently: a text may end with a comma.
        let mut command = T::augment_args(Command::new("gfs").no_binary_name(true))
            .mut_args(|flag| flag.value_delimiter(None));
        let mut all = T::default();
        for flag in command.get_arguments().cloned().collect::<Vec<_>>() {
            let Some(key) = key_of(&flag) else { continue };
            let one = self.take(key, |setting| {
                let matches = command.try_get_matches_from_mut(setting.as_arguments(key, &flag)?);
                let parsed = matches.and_then(|matches| T::from_arg_matches(&matches));
                parsed.map_err(|error| error.source().map_or("needs a value".to_owned(), ToString::to_string))
            })?;
            all = all.over(one.unwrap_or_default());
        }
        self.refuse_unused()?;
        Ok(all)
    }

    /// Whether a server reads a file for user commands, or a user command reads a file for a server.
    fn is_for_other_programs(&self) -> bool {
        let is_server = |program| program != ProgramKind::Commands;
        let others =
            ProgramKind::ALL.into_iter().filter(|other| is_server(*other) != is_server(self.program));
        others.map(ProgramKind::setting_names).any(|keys| self.settings.keys().all(|key| keys.contains(key)))
    }

    fn refuse_unused(self) -> Result<()> {
        let Some((key, setting)) = self.settings.first_key_value() else { return Ok(()) };
        if self.is_for_other_programs {
            tracing::info!(file = %self.name, "skipped the settings of other programs");
            return Ok(());
        }
        let program = self.program.display_name();
        let owner = ProgramKind::ALL.iter().find(|other| other.setting_names().contains(key));
        let what = match owner {
            _ if key == "masters" => {
                format!(
                    "{program} has no setting masters: write join = [\"HOST:PORT\"] with the other masters"
                )
            }
            Some(owner) => format!(
                "{key} is a setting of {}, not of {program}: delete the line, or move it below a line [{}]",
                owner.display_name(),
                owner.section()
            ),
            None => format!(
                "there is no setting {key}; {program} can have {}",
                self.program.setting_names().join(", ")
            ),
        };
        Err(self.error_at_line(setting.line, &what))
    }
}

/// Keys may be written as in the flag, and as in other programs: `--chunk-size`, `chunk_size`, `Chunk-Size`.
fn normalize_key(key: &str) -> String {
    key.trim_start_matches('-').to_ascii_lowercase().replace('_', "-")
}

fn line_number_at(text: &[u8], position: usize) -> usize {
    text.iter().take(position).filter(|byte| **byte == b'\n').count() + 1
}

/// The text of a value, as it would stand in a flag; `None` for lists and tables.
fn value_as_text(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.clone().into_owned()),
        DeValue::Integer(number) => {
            Some(i128::from_str_radix(number.as_str(), number.radix()).ok()?.to_string())
        }
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(value) => Some(value.to_string()),
        DeValue::Datetime(date) => Some(date.to_string()),
        DeValue::Array(_) | DeValue::Table(_) => None,
    }
}

/// Replaces curly quotes, no-break spaces and CRs, and drops code fences. Used only if the text is not valid TOML.
fn clean_pasted_text(text: &str) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n").replace('\u{a0}', " ");
    let text =
        text.replace(['\u{201c}', '\u{201d}', '\u{201e}'], "\"").replace(['\u{2018}', '\u{2019}'], "'");
    let is_fence = |line: &str| line.trim_start().starts_with("```");
    text.lines().map(|line| if is_fence(line) { "" } else { line }).collect::<Vec<_>>().join("\n")
}

/// Decodes a file of settings or keys. The error says what to do about bytes that are no text.
pub(crate) fn decode_utf8_or_utf16(file: &[u8]) -> Result<String, String> {
    match EncodedText::detect(file) {
        EncodedText::Utf8(bytes) => std::str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
            let line = line_number_at(bytes, error.valid_up_to());
            format!("line {line} is not UTF-8: save the file as UTF-8")
        }),
        EncodedText::Utf16(units) => String::from_utf16(&units)
            .map_err(|_| "the file is not valid UTF-16: save the file as UTF-8".to_owned()),
    }
}
