//! Where volumes and snapshots are in gfs, and how they are named (docs/develop/decisions/0063).

use std::fmt;

/// Only administrators may enter it.
pub(super) const ROOT: &str = "/kubernetes";
/// What is being made. No token and no pod has ever reached a directory in it.
pub(super) const UNFINISHED: &str = "/kubernetes/unfinished";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    Volume,
    Snapshot,
}

impl Kind {
    fn prefix(self) -> &'static str {
        match self {
            Self::Volume => "pvc-",
            Self::Snapshot => "snapshot-",
        }
    }

    /// The directory that holds the finished ones.
    pub(super) fn parent(self) -> &'static str {
        match self {
            Self::Volume => "/kubernetes/volumes",
            Self::Snapshot => "/kubernetes/snapshots",
        }
    }
}

/// Names a directory, and for a volume also its PersistentVolume, user and Secret. It is made of a uid, so it is never
/// used twice, and is neither a path nor a pattern.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Name {
    kind: Kind,
    text: String,
}

impl Name {
    pub(super) fn of_uid(kind: Kind, uid: &str) -> Option<Self> {
        let is_hex = |part: &str| part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let is_uid = uid.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && uid.split('-').all(is_hex);
        is_uid.then(|| Self { kind, text: format!("{}{uid}", kind.prefix()) })
    }

    pub(super) fn parse(kind: Kind, text: &str) -> Option<Self> {
        Self::of_uid(kind, text.strip_prefix(kind.prefix())?)
    }

    pub(super) fn kind(&self) -> Kind {
        self.kind
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }

    pub(super) fn finished(&self) -> Home {
        Home(format!("{}/{self}", self.kind.parent()))
    }

    pub(super) fn unfinished(&self) -> Home {
        Home(format!("{UNFINISHED}/{self}"))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

/// The directory of one volume or snapshot.
pub(super) struct Home(String);

impl Home {
    pub(super) fn path(&self) -> &str {
        &self.0
    }

    /// What pods see.
    pub(super) fn data(&self) -> String {
        format!("{}/data", self.0)
    }

    /// The objects that bring it back into a new Kubernetes.
    pub(super) fn manifest(&self) -> String {
        format!("{}/manifest.json", self.0)
    }

    /// Whether a path that somebody has typed is this directory, or lies in it.
    pub(super) fn contains(&self, path: &str) -> bool {
        names_in(path).starts_with(&names_in(&self.0))
    }
}

fn names_in(path: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => names.truncate(names.len().saturating_sub(1)),
            _ => names.push(name),
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOLUME: &str = "pvc-0a1b2c3d-0000-4000-8000-000000000001";

    #[test]
    fn name_is_never_a_path_or_a_pattern() {
        assert_eq!(Name::parse(Kind::Volume, VOLUME).unwrap().as_str(), VOLUME);
        assert_eq!(Name::parse(Kind::Snapshot, VOLUME), None);
        let alike = [VOLUME.replace("01", "0*"), VOLUME.replace("0a1", "../"), format!("{VOLUME}/..")];
        for text in alike.iter().map(String::as_str).chain(["", "pvc-", "pvc-mine"]) {
            assert_eq!(Name::parse(Kind::Volume, text), None, "{text}");
        }
    }

    #[test]
    fn other_spellings_of_a_directory_are_recognised() {
        let home = Name::parse(Kind::Volume, VOLUME).unwrap().finished();
        for inside in ["", "/data/", "//data/./reports", "/../x/../NAME/data"] {
            let path = format!("{}{}", home.path(), inside.replace("NAME", VOLUME));
            assert!(home.contains(&path), "{path}");
        }
        for outside in ["0/data", "/..", "/data/../../other"] {
            assert!(!home.contains(&format!("{}{outside}", home.path())), "{outside}");
        }
    }
}
