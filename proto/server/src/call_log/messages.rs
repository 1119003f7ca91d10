//! Strips messages for the log, and shows them as JSON. Both go by the types in the .proto files: every secret and all file
//! data travel in fields of bytes, so each such field is replaced by its length, also one that is added later.

use gfs_types::frame::Kind;
use gfs_types::pb::CallRecord;
use gfs_types::schema::{self, Field, Shape};
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use serde_json::{Map, Value};

/// No message is nested this deep.
const DEPTH_MAX: u32 = 8;

/// The names of the request and the reply of a call or a kind of frame.
pub(super) fn messages_of(call: &str) -> Option<[&'static str; 2]> {
    let of_frame = |kind| match kind {
        Kind::Push => Some(["PushMeta", ""]),
        Kind::Write | Kind::Append => Some(["WriteMeta", "WriteReplyMeta"]),
        Kind::Apply => Some(["ApplyMeta", "ApplyReplyMeta"]),
        Kind::Read | Kind::Fetch => Some(["ReadMeta", "ReadReplyMeta"]),
        Kind::Committed => Some(["CommittedMeta", "CommittedReplyMeta"]),
        Kind::Outcome => Some(["WriteMeta", "OutcomeReplyMeta"]),
        Kind::Draft => Some(["DraftMeta", ""]),
        Kind::DraftPart => Some(["PushMeta", "PartReplyMeta"]),
        Kind::Hello
        | Kind::Done
        | Kind::Wrote
        | Kind::Applied
        | Kind::Data
        | Kind::CommittedIs
        | Kind::OutcomeIs
        | Kind::Working
        | Kind::PartStored
        | Kind::Failed => None,
    };
    schema::messages_of(call).or_else(|| of_frame(Kind::ALL.into_iter().find(|kind| kind.name() == call)?))
}

/// The value of a field as it is on the wire.
#[derive(Clone, Copy)]
enum Raw<'a> {
    Varint(u64),
    Fixed(u64),
    Delimited(&'a [u8]),
}

/// Calls `visit` with each field that the message is known to have. `None` if the bytes are no message.
fn for_each_field<'a>(
    message: &str,
    mut bytes: &'a [u8],
    mut visit: impl FnMut(&Field, Raw<'a>) -> Option<()>,
) -> Option<()> {
    let fields = schema::fields_of(message);
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        let raw = match wire_type {
            WireType::Varint => Raw::Varint(decode_varint(&mut bytes).ok()?),
            WireType::SixtyFourBit => Raw::Fixed(u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?)),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                Raw::Delimited(bytes.split_off(..length)?)
            }
            WireType::ThirtyTwoBit | WireType::StartGroup | WireType::EndGroup => return None,
        };
        let Some(field) = fields.iter().find(|field| field.number == number) else { continue };
        match (field.shape, raw) {
            (
                Shape::Unsigned | Shape::Signed | Shape::Switch | Shape::Enum(_),
                Raw::Delimited(mut packed),
            ) => {
                while !packed.is_empty() {
                    visit(field, Raw::Varint(decode_varint(&mut packed).ok()?))?;
                }
            }
            (Shape::TraceId, Raw::Delimited(packed)) => {
                packed
                    .as_chunks()
                    .0
                    .iter()
                    .try_for_each(|bytes| visit(field, Raw::Fixed(u64::from_le_bytes(*bytes))))?;
            }
            _ => visit(field, raw)?,
        }
    }
    Some(())
}

/// The message without chunk access tokens and unknown fields, and with the decimal length of each field of bytes in
/// its place. `None` if it is invalid.
pub(super) fn strip(message: &str, bytes: &[u8]) -> Option<Vec<u8>> {
    strip_at_depth(message, bytes, 0)
}

fn strip_at_depth(message: &str, bytes: &[u8], depth: u32) -> Option<Vec<u8>> {
    let mut kept = Vec::new();
    for_each_field(message, bytes, |field, raw| {
        let content = match (field.shape, raw) {
            (Shape::Unsigned | Shape::Signed | Shape::Switch | Shape::Enum(_), Raw::Varint(value)) => {
                encode_key(field.number, WireType::Varint, &mut kept);
                encode_varint(value, &mut kept);
                return Some(());
            }
            (Shape::TraceId, Raw::Fixed(value)) => {
                prost::encoding::fixed64::encode(field.number, &value, &mut kept);
                return Some(());
            }
            (Shape::Message("Pass"), _) => return Some(()),
            (Shape::Message(inner), Raw::Delimited(bytes)) if depth < DEPTH_MAX => {
                strip_at_depth(inner, bytes, depth + 1)?
            }
            (Shape::Text, Raw::Delimited(bytes)) => str::from_utf8(bytes).ok()?.into(),
            // Guard secrets_in_call_log
            (Shape::Bytes, Raw::Delimited(bytes)) => bytes.len().to_string().into_bytes(),
            _ => return None,
        };
        prost::encoding::bytes::encode(field.number, &content, &mut kept);
        Some(())
    })?;
    Some(kept)
}

/// How many bytes a field of a logged message had.
pub fn length_of_stripped(field: &[u8]) -> usize {
    str::from_utf8(field).ok().and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

/// The request and the reply of a record; `null` for one that it lacks.
pub fn messages_as_json(record: &CallRecord) -> [Value; 2] {
    let Some([request, reply]) = messages_of(&record.call) else { return Default::default() };
    [(request, &record.request), (reply, &record.reply)].map(|(message, bytes)| {
        bytes.as_ref().and_then(|bytes| to_json(message, bytes, 0)).unwrap_or_default()
    })
}

fn to_json(message: &str, bytes: &[u8], depth: u32) -> Option<Value> {
    let mut object = Map::new();
    for_each_field(message, bytes, |field, raw| {
        let value: Value = match (field.shape, raw) {
            (Shape::Unsigned, Raw::Varint(value)) => value.into(),
            (Shape::Signed, Raw::Varint(value)) => {
                ((value >> 1).cast_signed() ^ -(value & 1).cast_signed()).into()
            }
            (Shape::Switch, Raw::Varint(value)) => (value != 0).into(),
            (Shape::Enum(list), Raw::Varint(value)) => {
                schema::name_of_value(list, value).map_or(value.into(), Value::from)
            }
            (Shape::TraceId, Raw::Fixed(value)) => format!("{value:016x}").into(),
            (Shape::Text, Raw::Delimited(bytes)) => str::from_utf8(bytes).ok()?.into(),
            (Shape::Bytes, Raw::Delimited(bytes)) => format!("{} bytes", length_of_stripped(bytes)).into(),
            (Shape::Message(inner), Raw::Delimited(bytes)) if depth < DEPTH_MAX => {
                to_json(inner, bytes, depth + 1)?
            }
            _ => return None,
        };
        if field.is_list {
            object.entry(field.name).or_insert(Value::Array(Vec::new())).as_array_mut()?.push(value);
        } else {
            object.insert(field.name.to_owned(), value);
        }
        Some(())
    })?;
    Some(object.into())
}
