//! Parses the arguments and options of `gfs mount`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use gfs_mount::{MEMORY_BYTES_MIN, MountOptions};
use gfs_proto::text::show_bytes;

use crate::args;
use crate::exit::usage_error;
use crate::files::remote_path::{normalize_path, utf8_remote_path};
use crate::values::units::{parse_bytes, parse_duration};

/// Options that are accepted but have no effect: they are meant for other programs that read /etc/fstab, or
/// are always on in gfs.
const IGNORED: [&str; 17] = [
    "defaults",
    "auto",
    "noauto",
    "user",
    "nouser",
    "users",
    "owner",
    "group",
    "nofail",
    "_netdev",
    "relatime",
    "norelatime",
    "strictatime",
    "lazytime",
    "nodiratime",
    "default_permissions",
    "",
];
/// Prefixes of further ignored options. The last three come from the kernel: `mount -o remount` repeats them.
const IGNORED_BEGINNINGS: [&str; 8] =
    ["x-", "comment=", "fsname=", "subtype=", "user=", "user_id=", "group_id=", "max_read="];

/// The directory to mount, the place to mount it at, and the options.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct MountRequest {
    pub(super) directory: String,
    pub(super) point: PathBuf,
    /// Masters named before the directory, as in `a:7000,b:7000:/photos` in /etc/fstab.
    pub(super) masters: Vec<String>,
    /// Time without progress after which calls fail, if the options name it.
    pub(super) timeout: Option<Duration>,
    pub(super) token_file: Option<PathBuf>,
    /// The address for `/metrics`.
    pub(super) metrics: Option<String>,
    /// Whether mount(8) started this program.
    pub(super) is_for_mount: bool,
    /// Whether to change the options of a mount instead of making one.
    pub(super) is_remount: bool,
    pub(super) options: MountOptions,
}

impl MountRequest {
    pub(super) fn parse(args: &args::Mount) -> Result<Self> {
        let (remote, point) = match &args.paths[..] {
            [remote, point] => (Some(utf8_remote_path(remote)?), point),
            [point] => (None, point),
            _ => return Err(usage_error("write `gfs mount [REMOTE] DIR`")),
        };
        // `--replace` without REMOTE keeps the directory and the options of the old mount.
        let old = gfs_mount::options_of_mount(Path::new(point)).filter(|_| args.replace && remote.is_none());
        let options = old.unwrap_or_else(|| MountOptions::new().name(remote.unwrap_or("/")));
        let remote = options.source().to_owned();
        let (masters, directory) = match remote.split_once(":/") {
            Some((masters, path)) if !remote.starts_with('/') => {
                (masters.split(',').map(str::to_owned).collect(), format!("/{path}"))
            }
            _ => (Vec::new(), remote),
        };
        let mut wanted = Self {
            directory: normalize_path(&directory),
            point: point.into(),
            masters,
            timeout: None,
            token_file: None,
            metrics: args.metrics.clone(),
            is_for_mount: args.is_for_mount(),
            is_remount: false,
            options,
        };
        if wanted.is_for_mount && rustix::process::geteuid().is_root() {
            // Mounts from /etc/fstab are for all users. Also add `suid` and `dev`: they are the defaults of
            // mount(8), which does not pass them to this program.
            ["allow_other", "suid", "dev"].into_iter().try_for_each(|option| wanted.add_option(option))?;
        }
        for option in &args.options {
            wanted.add_option(option.trim())?;
        }
        wanted.add_flags(args)?;
        Ok(wanted)
    }

    fn add_flags(&mut self, args: &args::Mount) -> Result<()> {
        let flags = [
            (args.allow_other, "allow_other"),
            (args.fast_close, "fast_close"),
            (args.local_locks, "local_locks"),
            (args.read_only, "ro"),
            (args.replace, "replace"),
        ];
        for (_, option) in flags.iter().filter(|(is_given, _)| *is_given) {
            self.add_option(option)?;
        }
        if let Some(directory) = &args.unsaved_directory {
            self.keep_unsaved_in(directory)?;
        }
        args.memory.map_or(Ok(()), |bytes| self.limit_memory(bytes))
    }

    /// Adds an option as `-o` names it.
    fn add_option(&mut self, option: &str) -> Result<()> {
        let options = std::mem::take(&mut self.options);
        self.options = match option {
            "allow_other" => options.allow_other(),
            "fast_close" => options.close_fast(),
            "local_locks" => options.local_locks(),
            // The CSI driver uses the second name, which older releases ignore.
            "group_write" | "x-group_write" => options.group_write(),
            "replace" => options.replace(),
            _ => options,
        };
        if ["allow_other", "fast_close", "local_locks", "group_write", "replace"].contains(&option)
            || self.options.flag(option)
        {
            return Ok(());
        }
        match option.split_once('=') {
            Some(("memory", size)) => return self.limit_memory(parse_bytes(size).map_err(usage_error)?),
            Some(("timeout", time)) => self.timeout = Some(parse_duration(time).map_err(usage_error)?),
            Some(("token_file" | "token-file", path)) => self.token_file = Some(path.into()),
            Some(("metrics", address)) => self.metrics = Some(address.to_owned()),
            Some(("unsaved_directory", path)) => return self.keep_unsaved_in(Path::new(path)),
            None if option == "remount" => self.is_remount = true,
            _ if IGNORED.contains(&option)
                || IGNORED_BEGINNINGS.iter().any(|beginning| option.starts_with(beginning)) => {}
            _ => {
                return Err(usage_error(format!(
                    "-o {option}: there is no such option; the options are allow_other, fast_close, local_locks, group_write, \
                     memory=SIZE, timeout=TIME, token_file=FILE, metrics=HOST:PORT, unsaved_directory=DIR and those that \
                     `man mount` lists for all file systems"
                )));
            }
        }
        Ok(())
    }
    fn keep_unsaved_in(&mut self, directory: &Path) -> Result<()> {
        // The mount leaves its working directory.
        if !directory.is_absolute() {
            let shown = directory.display();
            return Err(usage_error(format!(
                "{shown}: give the directory for unsaved changes as an absolute path"
            )));
        }
        self.options = std::mem::take(&mut self.options).unsaved_directory(directory);
        Ok(())
    }
    fn limit_memory(&mut self, bytes: u64) -> Result<()> {
        if self.options.memory(bytes) {
            return Ok(());
        }
        let (given, least) = (show_bytes(bytes), show_bytes(MEMORY_BYTES_MIN));
        Err(usage_error(format!("a mount can't work with {given} of memory: give it {least} or more")))
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::{OsStr, OsString};

    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};
    use crate::exit;

    fn wanted(line: &str) -> Result<MountRequest> {
        let arguments = args::normalize_arguments(line.split(' ').map(OsString::from));
        let Command::Mount(mount) = Cli::try_parse_from(arguments)?.command else { panic!("{line}") };
        MountRequest::parse(&mount)
    }

    #[test]
    fn mount_source_may_name_the_masters() {
        let found = |line: &str| {
            let MountRequest { directory, point, masters, .. } = wanted(line).unwrap();
            (directory, point.display().to_string(), masters.join(" "))
        };
        let expected = |directory: &str, point: &str, masters: &str| {
            (directory.to_owned(), point.to_owned(), masters.to_owned())
        };
        assert_eq!(found("gfs mount /mnt"), expected("/", "/mnt", ""));
        assert_eq!(found("gfs mount /a//b/ m"), expected("/a/b", "m", ""));
        assert_eq!(found("gfs mount a:1,b:2:/ /mnt"), expected("/", "/mnt", "a:1 b:2"));
        assert_eq!(found("gfs mount [::1]:7000:/x:/y /mnt"), expected("/x:/y", "/mnt", "[::1]:7000"));
        assert_eq!(found("gfs mount /x:/y /mnt"), expected("/x:/y", "/mnt", ""));
    }

    #[test]
    fn usual_mount_options_are_accepted() {
        let options = |line: &str| wanted(line).map(|wanted| wanted.options);
        let plain = || MountOptions::new().name("/");
        assert_eq!(options("gfs mount /mnt -o ro").unwrap(), plain().read_only());
        assert_eq!(options("gfs mount /mnt -r").unwrap(), plain().read_only());
        let fstab = "gfs mount /mnt -o defaults,_netdev,nofail,x-systemd.automount,allow_other,relatime";
        assert_eq!(options(fstab).unwrap(), plain().allow_other());
        let error = options("gfs mount /mnt -o readonly").unwrap_err();
        assert!(error.to_string().contains("readonly") && exit::code_of(&error) == exit::USAGE, "{error}");
    }

    #[test]
    fn memory_and_timeout_can_be_given_as_options() {
        let MountRequest { options, timeout, .. } =
            wanted("gfs mount /mnt -o memory=64MiB,timeout=2min").unwrap();
        let mut expected = MountOptions::new().name("/");
        assert!(expected.memory(64 << 20));
        assert_eq!((options, timeout), (expected, Some(Duration::from_secs(120))));
        let little = wanted("gfs mount /mnt --memory 1MiB").unwrap_err().to_string();
        assert!(little.contains("32.0 MiB or more"), "{little}");
    }

    #[test]
    fn token_file_can_be_given_as_an_option() {
        let file = wanted("gfs mount /mnt -o ro,token_file=/etc/t").unwrap().token_file;
        assert_eq!(file, Some("/etc/t".into()));
    }

    #[test]
    fn directory_for_unsaved_changes_must_be_absolute() {
        for way in ["--unsaved-directory ", "-o unsaved_directory="] {
            let options = wanted(&format!("gfs mount /mnt {way}/u")).unwrap().options;
            assert_eq!(options, MountOptions::new().name("/").unsaved_directory("/u"));
            assert!(wanted(&format!("gfs mount /mnt {way}u")).is_err());
        }
    }

    #[test]
    fn flags_added_by_mount_are_ignored() {
        let translated = |line: &str| {
            let arguments = args::normalize_arguments(line.split(' ').map(OsString::from));
            arguments.join(OsStr::new(" ")).into_string().unwrap()
        };
        let helper = "gfs mount --background a:1:/ /mnt -n -o rw,nofail";
        assert_eq!(translated(helper), "gfs mount --background a:1:/ /mnt -o rw,nofail");
        assert_eq!(wanted(helper).unwrap().masters, ["a:1"]);
        assert!(wanted("gfs mount /mnt -n").is_err());
    }

    #[test]
    fn group_write_has_two_names() {
        for name in ["group_write", "x-group_write"] {
            let options = wanted(&format!("gfs mount /mnt -o {name}")).unwrap().options;
            assert_eq!(options, MountOptions::new().name("/").group_write());
        }
    }
}
