//! The fields of all messages, which `build.rs` lists from the .proto files. The call log reads messages by them.

pub use generated::{fields_of, messages_of, name_of_value};

pub struct Field {
    pub number: u32,
    pub name: &'static str,
    pub shape: Shape,
    pub is_list: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Unsigned,
    Signed,
    /// 64 bits that people know as hexadecimal digits.
    TraceId,
    Switch,
    Enum(&'static str),
    Text,
    Bytes,
    Message(&'static str),
}

#[allow(clippy::all, clippy::pedantic, reason = "generated code")]
mod generated {
    use super::{Field, Shape};

    include!(concat!(env!("OUT_DIR"), "/schema.rs"));
}
