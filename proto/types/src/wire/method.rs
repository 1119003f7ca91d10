//! All gRPC calls, which `build.rs` lists from the .proto files, and how servers treat each of them.

mod table;

include!(concat!(env!("OUT_DIR"), "/methods.rs"));

/// How servers treat a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Classes {
    pub allowed: Allowed,
    pub audited: Audited,
    pub detail: Detail,
    pub groups: Groups,
    pub restore: Restore,
    pub load: Load,
    pub traced: Traced,
}

/// Who may make a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Allowed {
    /// No credential is needed here: the call's handler checks the caller itself.
    Everybody,
    /// All tokens, and all servers.
    Members,
    /// All tokens.
    Tokens,
    /// All tokens that are not confined to a directory: the answers name mounts, volumes and buckets.
    Unconfined,
    /// All tokens but those of monitors and for backups. Owners and modes decide the rest.
    FileUsers,
    /// Administrators and monitors.
    Monitors,
    Admins,
    /// Administrators. Callers without credentials are refused as soon as the cluster has keys, even before it is
    /// secured, because these calls give access to its secrets.
    KeyHolders,
    /// Gateways and administrators. Callers without credentials are refused as soon as the cluster has keys.
    Gateways,
    Masters,
    Chunkservers,
    /// Only the holder of a share link.
    Links,
}

/// When a call is written to the audit log. Refused calls always are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Audited {
    Always,
    /// Only with `--audit-reads`, or if the call's handler reports that it made a change.
    AsLookup,
    /// For routine background calls of clients and servers, such as heartbeats, and for batches, whose parts
    /// have lines of their own.
    Never,
}

/// How much of a call the call log gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Detail {
    /// The stripped messages, and the text of an error.
    Messages,
    /// Only the sizes and the name of an error: for streams, for calls that carry the cluster's keys or its whole state, and
    /// for reports about the cluster.
    Outline,
}

/// Which groups of masters take a call, if the cluster has metadata volumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Groups {
    /// Each group answers for itself. A volume needs a recent update from the root group.
    Own,
    /// Like `Own`, but a volume needs no recent update: callers find its leader with this call.
    Discovery,
    /// Like `Own`, but one group's answer is only a part of the truth, or its change only a part of the work. The root
    /// group refuses a caller that doesn't know the volumes.
    All,
    /// Only the root group. Volumes copy what it changes.
    Root,
    /// Only the root group, and only from a caller that knows the volumes.
    RootForAll,
    /// Each group at any time: servers need this call to bring a volume back. Also all calls to chunkservers.
    Always,
}

/// What becomes of a call while restored masters complete their files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Restore {
    /// The call is held back, because it needs the chunks of files, or locks.
    Waits,
    Proceeds,
}

/// The kind of work that a call brings. An overloaded master refuses all calls of clients but renewals.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Load {
    Request,
    /// A request whose answer may need much longer than its head.
    Listing,
    /// An idle client asks for news. It doesn't count as traffic.
    Poll,
    /// Keeps a session, locks or delegations, which a refusal could cost. It doesn't count as traffic.
    Renewal,
}

/// When a server keeps a span of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Traced {
    /// If the request has a trace id.
    WithId,
    /// For batches, whose parts have trace ids of their own.
    Always,
    /// For calls that wait on purpose, or that would only give spans about spans.
    Never,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_of_servers_need_no_update_of_a_volume() {
        for method in Method::ALL.iter().filter(|method| method.is_only_for_servers()) {
            assert!(matches!(method.classes().groups, Groups::Always | Groups::Root), "{method:?}");
        }
    }
}
