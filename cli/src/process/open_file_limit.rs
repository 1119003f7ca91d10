//! The limit of open files of a server. Every connection counts as one.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Open files that a busy server needs: 4096 client connections, as many between servers, and the files of
/// the store or the databases.
const OPEN_FILES_WANTED: u64 = 10_000;

/// Raises the soft limit to the hard limit. The usual soft limit, 1024, only protects programs that use `select`.
pub(crate) fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, ..limit };
    if limit.current != limit.maximum
        && let Err(error) = setrlimit(Resource::Nofile, raised)
    {
        tracing::warn!(%error, "can't raise the limit of open files");
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current.filter(|limit| *limit < OPEN_FILES_WANTED) {
        let wanted = OPEN_FILES_WANTED;
        tracing::warn!(
            limit,
            wanted,
            "low limit of open files: raise the hard limit (`ulimit -Hn`, systemd: LimitNOFILE)"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn soft_limit_is_raised_to_the_hard_limit() {
        let before = getrlimit(Resource::Nofile);
        let low = before.maximum.map_or(1024, |maximum| maximum.min(1024));
        setrlimit(Resource::Nofile, Rlimit { current: Some(low), ..before }).unwrap();
        raise_open_file_limit();
        assert_eq!(getrlimit(Resource::Nofile), Rlimit { current: before.maximum, ..before });
    }
}
