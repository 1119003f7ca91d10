//! The groups in which `gfs --help` and the reference list the commands.

use clap::Command;

pub(super) struct Group {
    pub(super) heading: &'static str,
    pub(super) commands: &'static [&'static str],
}

/// Every command that is not hidden is in one group.
#[rustfmt::skip]
pub(super) const GROUPS: [Group; 6] = [
    Group {
        heading: "Files",
        commands: &[
            "ls", "put", "get", "sync", "cat", "append", "mkdir", "mv", "ln", "snapshot", "rm", "undelete", "trash",
            "stat", "find", "du", "chmod", "chown", "touch", "truncate", "set", "tag", "retain", "lock", "locks", "watch",
            "mount",
        ],
    },
    Group {
        heading: "Cluster",
        commands: &[
            "cluster", "ui", "top", "notify", "df", "fsck", "chunks", "backup", "backup-key", "restore", "standby",
            "volume",
        ],
    },
    Group {
        heading: "Diagnosis",
        commands: &["slow", "explain", "stats", "log", "calls", "debug"],
    },
    Group {
        heading: "Access",
        commands: &["login", "logout", "whoami", "user", "key", "share", "webhook", "invite", "access"],
    },
    Group {
        heading: "Servers",
        commands: &[
            "dev", "single", "master", "chunkserver", "gateway", "health", "server", "ok-to-stop", "disk", "scrub",
            "detach-disk",
        ],
    },
    Group { heading: "Other", commands: &["hadoop", "completions", HELP] },
];

/// Clap adds this command by itself, when it parses.
const HELP: &str = "help";
const ABOUT_HELP: &str = "Print this message, or the help of a command";

/// Makes the help of `gfs` list its commands in groups. Clap knows only one heading for all commands, so each
/// group is rendered as the help of a command of its own, which also wraps it to the terminal's width.
pub(super) fn with_grouped_help(gfs: Command) -> Command {
    let header = *gfs.get_styles().get_header();
    let groups = GROUPS.map(|Group { heading, commands }| {
        let entries = commands.iter().map(|name| {
            let about = gfs.find_subcommand(name).and_then(Command::get_about).cloned();
            let aliases = gfs.find_subcommand(name).into_iter().flat_map(Command::get_visible_aliases);
            let aliases: String = aliases.flat_map(|alias| [" [alias: ", alias, "]"]).collect();
            Command::new(name).about(format!("{}{aliases}", about.unwrap_or_else(|| ABOUT_HELP.into())))
        });
        let list = Command::new("gfs")
            .subcommands(entries)
            .disable_help_subcommand(true)
            .max_term_width(super::HELP_WIDTH_MAX)
            .help_template("{subcommands}")
            .render_help();
        format!("{header}{heading}:{header:#}\n{}\n", list.ansi())
    });
    let groups = groups.concat();
    gfs.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{groups}{header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let mut gfs = Cli::command();
        gfs.build();
        let visible = gfs.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|group| group.commands).copied().collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible, "GROUPS must name each command once");
    }

    #[test]
    fn each_way_to_ask_for_help_shows_the_groups() {
        let help = |line: &str| {
            with_grouped_help(Cli::command()).try_get_matches_from(line.split(' ')).unwrap_err().to_string()
        };
        for line in ["gfs --help", "gfs -h", "gfs help"] {
            let text = help(line);
            let starts =
                ["Files:\n  ls", "Cluster:\n  cluster", "Access:\n  login", "Servers:\n  dev", "Options:"];
            let places = starts.map(|start| text.find(&format!("\n\n{start}")));
            assert!(places[0].is_some() && places.is_sorted(), "{line}: {text}");
            assert!(!text.contains("Commands:") && !text.contains("watch-chunkserver"), "{line}: {text}");
        }
        let text = help("gfs help server");
        assert!(text.contains("Commands:\n  list") && !text.contains("Files:"), "{text}");
    }
}
