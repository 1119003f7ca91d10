//! Generates the manual's tables of flags from the help of the commands, and fails if a page is stale.
//!
//! `docs/reference/commands.md` is generated whole. Another page gets the table of a command between two comments:
//! `<!-- generated from: gfs mount --help -->` and `<!-- end -->`. The reference then links to that page.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, Command, CommandFactory};

use super::Cli;
use super::help_groups::GROUPS;

/// The other pages of `docs/reference` that may contain tables.
const PAGES: [&str; 1] = ["configuration.md"];
const BEGIN: &str = "<!-- generated from: ";
const END: &str = "<!-- end -->";
const RENEW: &str = "UPDATE_EXPECT=1 cargo test --package gfs-cli --lib manual";
const INTRODUCTION: &str = "\
# Reference

Every command with its flags, as `gfs COMMAND --help` shows it. User commands also take the
[common flags](configuration.md#user-commands). [commands.md](../use/commands.md) explains what they share, such as patterns and the
trash. [Exit codes](errors.md#exit-codes) and [JSON fields](json.md) have their own pages.
";

fn path_of(page: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference").join(page)
}

/// The visible commands that can be run, with their full names.
fn runnable_commands<'a>(name: &str, command: &'a Command) -> Vec<(String, &'a Command)> {
    // `gfs master` runs a master, and has subcommands.
    let runs = !command.has_subcommands() || name == "gfs master";
    let children = command.get_subcommands().filter(|child| !child.is_hide_set());
    let below = children.flat_map(|child| runnable_commands(&format!("{name} {}", child.get_name()), child));
    runs.then(|| (name.to_owned(), command)).into_iter().chain(below).collect()
}

/// Keeps Markdown from taking `*` outside of backticks for emphasis.
fn escape(text: &str) -> String {
    let parts = text.split('`').enumerate();
    let parts =
        parts.map(|(index, part)| if index % 2 == 0 { part.replace('*', "\\*") } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("`")
}

/// An argument as a user writes it: `` `-j N`, `--jobs N` ``.
fn spell(arg: &Arg) -> String {
    let value =
        arg.get_value_names().map_or_else(|| arg.get_id().as_str().to_uppercase(), |names| names.join(" "));
    if arg.is_positional() {
        return format!("`{value}`");
    }
    let value = match (arg.get_action().takes_values(), arg.is_require_equals_set()) {
        (false, _) => String::new(),
        (true, false) => format!(" {value}"),
        (true, true) => format!("[={value}]"),
    };
    let short = arg.get_short().map(|name| format!("`-{name}{value}`"));
    let long =
        arg.get_long_and_visible_aliases().into_iter().flatten().map(|name| format!("`--{name}{value}`"));
    short.into_iter().chain(long).collect::<Vec<_>>().join(", ")
}

/// The help of an argument, with its choices, default and environment variable.
fn describe(arg: &Arg) -> String {
    let mut parts = vec![escape(&arg.get_help().map(ToString::to_string).unwrap_or_default())];
    if arg.get_action().takes_values() {
        if !arg.is_hide_possible_values_set() {
            parts.extend(arg.get_possible_values().iter().map(|choice| match choice.get_help() {
                Some(help) => format!("<br>`{}`: {help}", choice.get_name()),
                None => format!("<br>`{}`", choice.get_name()),
            }));
        }
        parts.extend(arg.get_default_values().iter().map(|value| format!("[default: {}]", value.display())));
    }
    let variable = arg.get_env().filter(|_| !arg.is_hide_env_set());
    parts.extend(variable.map(|name| format!("[env: {}]", name.display())));
    parts.join(" ")
}

/// The table of a command's arguments; empty if it has none. Only that of `gfs` has the flags of all user commands.
fn table_of_flags(command: &Command) -> String {
    let is_user_command = command.get_arguments().any(|arg| arg.get_id() == "read_from");
    let gfs = Cli::command();
    let is_common = |arg: &Arg| gfs.get_arguments().any(|common| common.get_id() == arg.get_id());
    let rows: Vec<String> = command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set() && !matches!(arg.get_action(), ArgAction::Help))
        .filter(|arg| command.get_name() == "gfs" || !(is_user_command && is_common(arg)))
        .map(|arg| [spell(arg), describe(arg)].map(|cell| cell.replace('|', "\\|")))
        .map(|[flag, meaning]| format!("| {flag} | {meaning} |\n"))
        .collect();
    if rows.is_empty() { String::new() } else { format!("| flag | meaning |\n|---|---|\n{}", rows.concat()) }
}

/// The text that follows the flags in a help, as blocks of Markdown. Indented lines are examples.
fn notes(command: &Command) -> Vec<String> {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    let is_example = |line: &str| line.starts_with("  ");
    let blocks = lines.chunk_by(|one, next| is_example(one) == is_example(next)).map(|block| {
        if is_example(block[0]) {
            let lines: Vec<&str> = block.iter().map(|line| &line[2..]).collect();
            format!("```text\n{}\n```\n", lines.join("\n"))
        } else {
            format!("{}\n", escape(block.join("\n").trim()))
        }
    });
    blocks.collect()
}

fn reference() -> String {
    let pages = PAGES.map(|page| (page, std::fs::read_to_string(path_of(page)).unwrap()));
    let mut blocks =
        vec![format!("<!-- Don't edit. Change the help, then: {RENEW} -->\n"), INTRODUCTION.to_owned()];
    let gfs = Cli::command();
    for group in GROUPS {
        blocks.push(format!("## {}\n", group.heading));
        let members = group.commands.iter().filter_map(|name| gfs.find_subcommand(name));
        let runnable =
            members.flat_map(|member| runnable_commands(&format!("gfs {}", member.get_name()), member));
        for (name, command) in runnable {
            blocks.push(format!("### {name}\n"));
            blocks.push(format!("{}.\n", command.get_about().unwrap()));
            let parent = name.strip_suffix(command.get_name()).unwrap();
            blocks.extend(command.get_visible_aliases().map(|alias| format!("Alias: `{parent}{alias}`.\n")));
            let marker = format!("{BEGIN}{name} --help -->");
            blocks.push(match pages.iter().find(|(_, text)| text.contains(&marker)) {
                Some((page, _)) => format!("Its flags are in [{page}]({page}).\n"),
                None => table_of_flags(command),
            });
            blocks.extend(notes(command));
        }
    }
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n")
}

/// The text of a page with a new table after each marker.
fn renew_tables(text: &str) -> String {
    let gfs = Cli::command();
    let mut parts = text.split(BEGIN);
    let mut renewed = vec![parts.next().unwrap().to_owned()];
    for part in parts {
        let (name, rest) = part.split_once(" --help -->").expect("a marker ends with ` --help -->`");
        let (_, after) = rest.split_once(END).unwrap_or_else(|| panic!("the table of `{name}` lacks {END}"));
        let command = name.split(' ').skip(1).try_fold(&gfs, |parent, word| parent.find_subcommand(word));
        let table = table_of_flags(command.unwrap_or_else(|| panic!("there is no command `{name}`")));
        renewed.push(format!("{name} --help -->\n\n{table}\n{END}{after}"));
    }
    renewed.join(BEGIN)
}

fn assert_current(page: &str, wanted: &str) {
    let path = path_of(page);
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, wanted).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap();
    let difference = found.lines().zip(wanted.lines()).find(|(found, wanted)| found != wanted);
    assert!(found == wanted, "{page} differs from the help: {difference:#?}\nRenew it: {RENEW}");
}

#[test]
fn manual_lists_the_flags_that_exist() {
    let configuration = std::fs::read_to_string(path_of("configuration.md")).unwrap();
    assert!(configuration.contains(&format!("{BEGIN}gfs --help -->")), "no page has the common flags");
    for page in PAGES {
        assert_current(page, &renew_tables(&std::fs::read_to_string(path_of(page)).unwrap()));
    }
    assert_current("commands.md", &reference());
}

#[test]
fn stale_table_is_replaced_and_the_text_around_it_stays() {
    let page = format!("before\n{BEGIN}gfs mkdir --help -->\n| `--gone` | old |\n{END}\nafter\n");
    let renewed = renew_tables(&page);
    assert!(renewed.starts_with("before\n") && renewed.ends_with("\nafter\n"), "{renewed}");
    assert!(renewed.contains("| `-p`, `--parents` |") && !renewed.contains("--gone"), "{renewed}");
    assert!(!renewed.contains("--timeout"), "common flags are listed once: {renewed}");
    assert_eq!(renew_tables(&renewed), renewed);
}
