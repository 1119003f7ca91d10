//! Settings files: TOML whose keys have the names of the flags. Values mean the same as in a flag, whether
//! they are written as text, number or list.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::CommandFactory;
use gfs_proto::access::EncodedText;
use toml::de::{DeTable, DeValue};

use crate::args::Cli;
use crate::exit::usage_error;
use crate::values::local_path;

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
        let flags =
            command.into_iter().flat_map(clap::Command::get_arguments).filter_map(clap::Arg::get_long);
        flags
            .filter(|name| !["config", "help", "version", "default-rack"].contains(name))
            .map(str::to_owned)
            .collect()
    }
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct SettingValue {
    /// The value as text: one element, or one for each item of a list.
    pub(crate) texts: Vec<String>,
    pub(crate) is_list: bool,
    line: usize,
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
                let what = format!("there is no section {name}, only {sections}; most files need none");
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
        // Like the flag --closed, the setting has an alias.
        let key = if key == "secured" { "closed".to_owned() } else { key };
        let texts = match value.as_array() {
            Some(items) => items.iter().map(|item| value_as_text(item.get_ref())).collect(),
            None => value_as_text(value).map(|text| vec![text]),
        };
        let Some(texts) = texts else {
            let what = format!("{key}: write a text, a number or a list of texts");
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
    pub(crate) fn take<T>(
        &mut self,
        key: &str,
        parse: impl FnOnce(&SettingValue) -> Result<T, String>,
    ) -> Result<Option<T>> {
        let Some(setting) = self.settings.remove(key) else { return Ok(None) };
        parse(&setting).map(Some).map_err(|what| self.error_at_line(setting.line, &format!("{key}: {what}")))
    }

    /// As [`SettingsFile::take`], for a setting that has one value.
    pub(crate) fn take_one<T>(
        &mut self,
        key: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>> {
        self.take(key, |setting| match &setting.texts[..] {
            [text] => parse(text),
            texts => Err(format!("{} values are given, but only one can be used", texts.len())),
        })
    }

    /// As [`SettingsFile::take_one`], for a setting that can be any text.
    pub(crate) fn take_text(&mut self, key: &str) -> Result<Option<String>> {
        self.take_one(key, |text| Ok(text.trim().to_owned()))
    }

    /// As [`SettingsFile::take_one`], for the path of a file. An empty path counts as unset.
    pub(crate) fn take_path(&mut self, key: &str) -> Result<Option<PathBuf>> {
        Ok(self.take_text(key)?.filter(|text| !text.is_empty()).map(PathBuf::from))
    }

    /// Takes a list of texts out of the file. A text may itself be a list with commas, as in a flag.
    pub(crate) fn take_texts(&mut self, key: &str) -> Vec<String> {
        self.settings.remove(key).map_or_else(Vec::new, |setting| setting.texts)
    }

    /// Whether a server reads a file for user commands, or a user command reads a file for a server.
    fn is_for_other_programs(&self) -> bool {
        let is_server = |program| program != ProgramKind::Commands;
        let others =
            ProgramKind::ALL.into_iter().filter(|other| is_server(*other) != is_server(self.program));
        others.map(ProgramKind::setting_names).any(|keys| self.settings.keys().all(|key| keys.contains(key)))
    }

    pub(crate) fn refuse_unused(self) -> Result<()> {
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
        EncodedText::Utf16(units) => {
            String::from_utf16(&units).map_err(|_| "damaged UTF-16: save the file as UTF-8".to_owned())
        }
    }
}
