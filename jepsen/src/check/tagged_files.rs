//! The answers in workloads whose files each have one tag as their content.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Reply {
    Done,
    /// What a read found; `None` if the bytes are not the whole content of any tag.
    Tag(Option<u64>),
    Names(Vec<String>),
}
