//! Script lines about attributes, links, lengths and holds.

use gfs_proto::id::{ChunkHandle, ChunkIndex, ClientId, EntryId};

use super::{chunk, entry, number, path, servers, version};
use crate::lookup::{path_walk, read};
use crate::metadata::extended_attributes;
use crate::{
    Address, Changes, Command, Condition, EntryKind, KindFilter, Point, Rejected, TruncatedCopy, View,
    WriteReport,
};

/// Parses an address: `/a`, or `e5:/a` for a path in the directory `e5`. With `@` before the address, a link
/// at the end of the path is followed.
pub(in super::super) fn at(text: &str) -> Address {
    let (follow, text) = text.strip_prefix('@').map_or((false, text), |rest| (true, rest));
    match text.split_once(':') {
        Some((base, text)) => Address { base: entry(base), path: path(text), follow },
        None => Address { base: EntryId::default(), path: path(text), follow },
    }
}

/// Parses changes of attributes, such as `mode=644`.
fn changes(words: &[&str]) -> Changes {
    let mut changes = Changes::default();
    for (name, value) in words.iter().map(|word| word.split_once('=').unwrap()) {
        let small = || Some(value.parse().unwrap());
        match name {
            "mode" => changes.mode = Some(u32::from_str_radix(value, 8).unwrap()),
            "owner" => changes.owner = small(),
            "group" => changes.group = small(),
            "modified" if value == "now" => changes.modified_now = true,
            "modified" => changes.modified = Some(value.parse().unwrap()),
            "accessed" => changes.accessed = Some(value.parse().unwrap()),
            "replication" => changes.replication = small(),
            "trash" => changes.trash_ms = Some(value.parse().unwrap()),
            "entries" => changes.entries_max = Some(value.parse().unwrap()),
            "bytes" => changes.bytes_max = Some(value.parse().unwrap()),
            _ => panic!("unknown attribute {name}"),
        }
    }
    changes
}

fn point(text: &str) -> Point {
    let (of, serial) = text.split_once('/').unwrap();
    Point { version: version(of), serial: serial.parse().unwrap() }
}

pub(super) fn command(words: &[&str]) -> Command {
    let condition = Condition::default();
    match *words {
        ["level", level] => Command::RaiseLevel { level: level.parse().unwrap() },
        ["make", "-p", kind, to, ref rest @ ..] => {
            Command::Make { at: at(to), kind: kind_of(kind), parents: true, changes: changes(rest) }
        }
        ["make", kind, to, ref rest @ ..] => {
            Command::Make { at: at(to), kind: kind_of(kind), parents: false, changes: changes(rest) }
        }
        ["link", from, to] => Command::Link { at: at(from), target: at(to) },
        ["remove", ref options @ .., from] => {
            let has = |option| options.contains(&option);
            let only = match (has("-d"), has("-f")) {
                (true, _) => KindFilter::Directory {},
                (_, true) => KindFilter::File {},
                _ => KindFilter::Any {},
            };
            let id = options.iter().find(|option| option.starts_with('e')).map(|id| entry(id));
            let condition = Condition { id: id.unwrap_or_default(), change: 0 };
            Command::Remove { at: at(from), recursive: has("-r"), only, forever: has("--forever"), condition }
        }
        ["move", "-f", from, to, ref rest @ ..] => moved((from, to), true, rest),
        ["move", from, to, ref rest @ ..] => moved((from, to), false, rest),
        ["change", to, ref rest @ ..] => Command::Change { at: at(to), condition, changes: changes(rest) },
        ["xattr", to, name, ref rest @ ..] => Command::SetExtended {
            at: at(to),
            name: name.to_owned(),
            value: rest.first().map(|value| value.as_bytes().to_vec()),
            must_be_new: rest.contains(&"new"),
            must_exist: rest.contains(&"old"),
        },
        [verb @ ("note" | "finish"), handle, of, length] => Command::NoteWrites {
            writes: vec![WriteReport {
                handle: chunk(handle),
                point: point(of),
                length: length.parse().unwrap(),
            }],
            is_final: verb == "finish",
        },
        ["truncate", file, length] => {
            Command::Truncate { file: entry(file), length: length.parse().unwrap(), cut: None }
        }
        ["truncate", file, length, old, of, copy, members] => Command::Truncate {
            file: entry(file),
            length: length.parse().unwrap(),
            cut: Some(TruncatedCopy {
                old: chunk(old),
                version: version(of),
                copy: chunk(copy),
                members: servers(members),
            }),
        },
        ["hold", file, client] => {
            Command::Hold { file: entry(file), client: ClientId::from_raw(number(client)) }
        }
        ["unhold", file, client] => {
            Command::Release { file: entry(file), client: ClientId::from_raw(number(client)) }
        }
        ["fill", limit] => Command::Fill { limit: limit.parse().unwrap() },
        ["goals", limit] => Command::FollowGoal { limit: limit.parse().unwrap() },
        ["expect", file, index, handle] => Command::ExpectWrites {
            file: entry(file),
            index: ChunkIndex::from_raw(index.parse().unwrap()),
            handle: chunk(handle),
        },
        _ => panic!("unknown command {words:?}"),
    }
}

fn moved((from, to): (&str, &str), replace: bool, rest: &[&str]) -> Command {
    let length = rest.first().and_then(|word| word.strip_prefix("length="));
    let length = length.map(|length| length.parse().unwrap());
    let changes = changes(&rest[usize::from(length.is_some())..]);
    Command::Move {
        source: at(from),
        target: at(to),
        replace,
        condition: Condition::default(),
        length,
        changes,
    }
}

fn kind_of(text: &str) -> EntryKind {
    match text.split_once(':') {
        Some(("link", target)) => EntryKind::Symlink { target: target.to_owned() },
        Some(("device", number)) => EntryKind::BlockDevice { number: number.parse().unwrap() },
        _ => match text {
            "file" => EntryKind::File {},
            "directory" => EntryKind::Directory {},
            "fifo" => EntryKind::Fifo {},
            _ => panic!("unknown kind of entry {text}"),
        },
    }
}

/// Runs a line that only reads the state; `None` if the line is a command.
pub(super) fn lookup(view: &dyn View, words: &[&str]) -> Option<Result<String, Rejected>> {
    Some(match words {
        ["look", from] => path_walk::look_up(view, &at(from)).map(|entry| {
            let length = entry.length().map_or("?".to_owned(), |length| length.to_string());
            let (mode, links, name) = (entry.mode(), entry.link_count(), entry.name());
            let times = (entry.modified_ns() / 1_000_000, entry.changed_ns() / 1_000_000);
            let change = entry.more.change;
            format!(
                "{entry} {name:?} {length} bytes, {mode:o}, {links} links, times {times:?}, change {change}"
            )
        }),
        ["sums", from] => path_walk::look_up(view, &at(from)).and_then(|entry| {
            let sums = read::directory_sums(view, entry.id)?;
            let of = if read::uncounted_entries(view)?.is_some() { " so far" } else { "" };
            Ok(format!("{} files, {} directories, {} bytes{of}", sums.files, sums.directories, sums.bytes))
        }),
        ["xattrs", from] => path_walk::look_up(view, &at(from)).and_then(|entry| {
            let one =
                |(name, value): (String, Vec<u8>)| format!("{name}={}", String::from_utf8_lossy(&value));
            Ok(extended_attributes::list(view, entry.id)?.into_iter().map(one).collect::<Vec<_>>().join(" "))
        }),
        ["browse", from, prefix] => {
            read::list_entries(view, &at(from), read::NameFilter { after: "", prefix }, 100).map(|page| {
                let names = page.items.iter().map(|entry| format!("{}={}", entry.name(), entry.id));
                names.collect::<Vec<_>>().join(" ")
            })
        }
        ["inexact"] => {
            let page = crate::chunks::write_tracking::watched_chunks(view, ChunkHandle::default(), 100);
            page.map(|page| format!("{:?}", page.items))
        }
        _ => return None,
    })
}
