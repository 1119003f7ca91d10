//! The byte encoding of commands, replies and rows: fields in order, without names.
//!
//! ```text
//! record   := format(1 byte) field*            nothing may follow
//! integer  := LEB128, shortest form only       ids and times are integers
//! bool     := 00 | 01                          option := 00 | 01 value
//! bytes    := length(integer) byte*            text is UTF-8
//! list     := count(integer) item*             enum   := tag(1 byte) field*
//! sparse   := (tag(1 byte) value)*             only as the last field of a record
//! framed   := length(integer) value            for a value that ends with a sparse struct, in a list
//! ```
//! Every value has exactly one encoding, so that masters can compare their states byte by byte. Formats and
//! tags are persisted, so their numbers are never reused.
//!
//! A record can grow without a new format if its last field is a *sparse* struct. Such a struct stores only
//! the fields that differ from their defaults, in the order of their tags. An empty sparse struct takes no
//! bytes, so old records stay readable when their type gets such a field. Older releases can't read new tags:
//! write them only from a new [`LEVEL`](super::command::LEVEL) on.

use gfs_proto::id::{
    ChunkHandle, ChunkIndex, ChunkVersion, ClientId, ClusterId, EntryId, LogIndex, MasterId, RequestId,
    ServerId, Uuid,
};
use gfs_proto::path::FilePath;
use gfs_proto::size::ChunkBytes;
use gfs_proto::time::UnixMs;
use gfs_proto::versions::Versioning;

/// The format that this release writes; the first byte of every record.
pub const FORMAT: u8 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeError {
    /// The bytes were written by a later release.
    #[error("unknown record format {0}: this release reads only format {FORMAT}")]
    UnknownFormat(u8),
    #[error("malformed record")]
    Malformed,
}

/// A type that can be part of a record.
pub trait Encodable: Sized {
    fn encode_into(&self, out: &mut Vec<u8>);
    /// Reads one value from the front of the bytes; `None` if they don't begin with a valid value.
    fn decode_from(bytes: &mut &[u8]) -> Option<Self>;
    /// Like [`Self::decode_from`], but may reuse the memory of `self`. After `None`, `self` is meaningless.
    fn overwrite_from(&mut self, bytes: &mut &[u8]) -> Option<()> {
        *self = Self::decode_from(bytes)?;
        Some(())
    }
}

pub fn encode(record: &impl Encodable) -> Vec<u8> {
    let mut out = vec![FORMAT];
    record.encode_into(&mut out);
    out
}

pub fn decode<T: Encodable>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (&format, mut rest) = bytes.split_first().ok_or(DecodeError::Malformed)?;
    if format != FORMAT {
        return Err(DecodeError::UnknownFormat(format));
    }
    let record = T::decode_from(&mut rest).ok_or(DecodeError::Malformed)?;
    if rest.is_empty() { Ok(record) } else { Err(DecodeError::Malformed) }
}

/// Like [`decode`], but reuses the memory of `record`. After `None`, `record` is meaningless.
pub(crate) fn decode_in_place(record: &mut impl Encodable, bytes: &[u8]) -> Option<()> {
    let mut rest = bytes.strip_prefix(&[FORMAT])?;
    record.overwrite_from(&mut rest)?;
    rest.is_empty().then_some(())
}

fn take_bytes<'a>(bytes: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (head, rest) = bytes.split_at_checked(count)?;
    *bytes = rest;
    Some(head)
}

impl Encodable for u8 {
    fn encode_into(&self, out: &mut Vec<u8>) {
        out.push(*self);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        take_bytes(bytes, 1)?.first().copied()
    }
}

impl Encodable for u64 {
    fn encode_into(&self, out: &mut Vec<u8>) {
        let mut rest = *self;
        loop {
            let [low, ..] = rest.to_le_bytes();
            rest >>= 7;
            if rest == 0 {
                out.push(low & 0x7f);
                return;
            }
            out.push(low | 0x80);
        }
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = u8::decode_from(bytes)?;
            let part = Self::from(byte & 0x7f);
            if part << shift >> shift != part {
                return None;
            }
            value |= part << shift;
            if byte & 0x80 == 0 {
                // Only the shortest form is valid: a last byte of zero would be redundant.
                return (byte != 0 || shift == 0).then_some(value);
            }
        }
        None
    }
}

impl Encodable for u32 {
    fn encode_into(&self, out: &mut Vec<u8>) {
        u64::from(*self).encode_into(out);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        u64::decode_from(bytes)?.try_into().ok()
    }
}

/// Signed integers with a small absolute value are short: 0, -1, 1, -2, .. are encoded as 0, 1, 2, 3, ..
impl Encodable for i64 {
    fn encode_into(&self, out: &mut Vec<u8>) {
        let folded = (self << 1) ^ (self >> 63);
        folded.cast_unsigned().encode_into(out);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        let folded = u64::decode_from(bytes)?;
        let sign = (folded & 1).cast_signed();
        Some((folded >> 1).cast_signed() ^ -sign)
    }
}

impl Encodable for bool {
    fn encode_into(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        match u8::decode_from(bytes)? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }
}

impl Encodable for String {
    fn encode_into(&self, out: &mut Vec<u8>) {
        (self.len() as u64).encode_into(out);
        out.extend_from_slice(self.as_bytes());
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        let length = u64::decode_from(bytes)?.try_into().ok()?;
        Self::from_utf8(take_bytes(bytes, length)?.to_vec()).ok()
    }
}

impl<const N: usize> Encodable for [u8; N] {
    fn encode_into(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        take_bytes(bytes, N)?.try_into().ok()
    }
}

impl<T: Encodable> Encodable for Vec<T> {
    fn encode_into(&self, out: &mut Vec<u8>) {
        (self.len() as u64).encode_into(out);
        self.iter().for_each(|item| item.encode_into(out));
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        let mut items = Self::new();
        items.overwrite_from(bytes)?;
        Some(items)
    }
    fn overwrite_from(&mut self, bytes: &mut &[u8]) -> Option<()> {
        let count: usize = u64::decode_from(bytes)?.try_into().ok()?;
        // Every item takes at least one byte: reject a larger count before allocating memory for it.
        if count > bytes.len() {
            return None;
        }
        self.clear();
        for _ in 0..count {
            self.push(T::decode_from(bytes)?);
        }
        Some(())
    }
}

impl<T: Encodable> Encodable for Option<T> {
    fn encode_into(&self, out: &mut Vec<u8>) {
        self.is_some().encode_into(out);
        self.iter().for_each(|value| value.encode_into(out));
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        if bool::decode_from(bytes)? { T::decode_from(bytes).map(Some) } else { Some(None) }
    }
}

impl<A: Encodable, B: Encodable> Encodable for (A, B) {
    fn encode_into(&self, out: &mut Vec<u8>) {
        self.0.encode_into(out);
        self.1.encode_into(out);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        Some((A::decode_from(bytes)?, B::decode_from(bytes)?))
    }
}

impl<T: Encodable, E: Encodable> Encodable for Result<T, E> {
    fn encode_into(&self, out: &mut Vec<u8>) {
        self.is_ok().encode_into(out);
        match self {
            Ok(value) => value.encode_into(out),
            Err(error) => error.encode_into(out),
        }
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        if bool::decode_from(bytes)? { T::decode_from(bytes).map(Ok) } else { E::decode_from(bytes).map(Err) }
    }
}

/// A value behind its length, so that others can follow it although it ends with a sparse struct.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Framed<T>(pub T);

impl<T: Encodable> Encodable for Framed<T> {
    fn encode_into(&self, out: &mut Vec<u8>) {
        let mut value = Vec::with_capacity(128);
        self.0.encode_into(&mut value);
        (value.len() as u64).encode_into(out);
        out.append(&mut value);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        let length = u64::decode_from(bytes)?.try_into().ok()?;
        let mut value = take_bytes(bytes, length)?;
        T::decode_from(&mut value).filter(|_| value.is_empty()).map(Self)
    }
}

/// Gives a type the encoding of another one. Each row is `Type as Stored: to_stored, from_stored;`, where
/// `from_stored` returns `None` for a malformed value.
macro_rules! stored_as {
    ($($(#[$meta:meta])* $type:ty as $stored:ty: $to_stored:expr, $from_stored:expr;)*) => {$(
        $(#[$meta])*
        impl $crate::schema::codec::Encodable for $type {
            fn encode_into(&self, out: &mut Vec<u8>) {
                let to_stored: fn(&Self) -> $stored = $to_stored;
                $crate::schema::codec::Encodable::encode_into(&to_stored(self), out);
            }
            fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
                <$stored as $crate::schema::codec::Encodable>::decode_from(bytes).and_then($from_stored)
            }
        }
    )*};
}
pub(crate) use stored_as;

stored_as! {
    FilePath as String: |path| path.as_str().to_owned(), |text| Self::parse(&text).ok();
    ChunkBytes as u64: |size| size.raw().into(), |size| Self::parse(size).ok();
    RequestId as (ClientId, u64):
        |id| (id.client, id.sequence),
        |(client, sequence)| Some(Self { client, sequence });
    ClusterId as [u8; 16]: |id| id.bytes(), |bytes| Some(Self::from_bytes(bytes));
    Uuid as [u8; 16]: |id| id.bytes(), |bytes| Some(Self::from_bytes(bytes));
}

macro_rules! number_fields {
    ($($id:ident($raw:ty)),* $(,)?) => {$(
        stored_as! { $id as $raw: |id| id.raw(), |raw| Some(Self::from_raw(raw)); }
    )*};
}
number_fields!(
    ChunkHandle(u64),
    ChunkVersion(u64),
    ChunkIndex(u32),
    ServerId(u64),
    MasterId(u64),
    EntryId(u64),
    ClientId(u64),
    LogIndex(u64),
    UnixMs(u64),
);

/// Defines a struct and its encoding: the fields in this order. Any change of the fields needs a new [`FORMAT`].
macro_rules! record {
    ($(#[$meta:meta])* pub struct $name:ident {
        $($(#[$field_meta:meta])* $field:ident: $type:ty,)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub struct $name {
            $($(#[$field_meta])* pub $field: $type,)*
        }
        impl $crate::schema::codec::Encodable for $name {
            fn encode_into(&self, out: &mut Vec<u8>) {
                $($crate::schema::codec::Encodable::encode_into(&self.$field, out);)*
            }
            fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: $crate::schema::codec::Encodable::decode_from(bytes)?,)* })
            }
            #[inline]
            fn overwrite_from(&mut self, bytes: &mut &[u8]) -> Option<()> {
                $($crate::schema::codec::Encodable::overwrite_from(&mut self.$field, bytes)?;)*
                Some(())
            }
        }
    };
}
pub(crate) use record;

/// Defines an enum and its encoding: the tag, then the fields in this order. Tags are never reused.
macro_rules! tagged {
    ($(#[$meta:meta])* pub enum $name:ident {
        $($(#[$variant_meta:meta])* $tag:literal $variant:ident {
            $($(#[$field_meta:meta])* $field:ident: $type:ty,)*
        })*
    }) => {
        $(#[$meta])*
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub enum $name {
            $($(#[$variant_meta])* $variant { $($(#[$field_meta])* $field: $type,)* },)*
        }
        impl $name {
            /// The tag that the encoding starts with.
            pub fn tag(&self) -> u8 {
                match self {
                    $(Self::$variant { .. } => $tag,)*
                }
            }
            /// Every tag in use, with the name of its variant.
            #[cfg(test)]
            #[allow(dead_code, reason = "small enums are covered by the golden bytes of their records")]
            pub(crate) const TAGS: &[(u8, &str)] = &[$(($tag, stringify!($variant)),)*];
        }
        impl $crate::schema::codec::Encodable for $name {
            fn encode_into(&self, out: &mut Vec<u8>) {
                out.push(self.tag());
                match self {
                    $(Self::$variant { $($field,)* } => {
                        $($crate::schema::codec::Encodable::encode_into($field, out);)*
                    })*
                }
            }
            fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
                match <u8 as $crate::schema::codec::Encodable>::decode_from(bytes)? {
                    $($tag => Some(Self::$variant {
                        $($field: $crate::schema::codec::Encodable::decode_from(bytes)?,)*
                    }),)*
                    _ => None,
                }
            }
        }
    };
}
pub(crate) use tagged;

/// Like `tagged!`, for what older masters must not find in the log: each name is followed by `since VERSION`, the first
/// cluster version that has it.
macro_rules! versioned {
    ($(#[$meta:meta])* pub enum $name:ident {
        $($(#[$variant_meta:meta])* $tag:literal $variant:ident since $version:literal {
            $($(#[$field_meta:meta])* $field:ident: $type:ty,)*
        })*
    }) => {
        $crate::schema::codec::tagged! {
            $(#[$meta])*
            pub enum $name {
                $($(#[$variant_meta])* $tag $variant { $($(#[$field_meta])* $field: $type,)* })*
            }
        }
        $(const _: () = assert!(
            $crate::schema::command::LEVEL.checked_sub($version).is_some(),
            concat!("raise LEVEL to the cluster version of ", stringify!($variant))
        );)*
        impl $name {
            pub(crate) fn first_version(&self) -> u32 {
                match self {
                    $(Self::$variant { .. } => $version,)*
                }
            }
            /// Every tag in use, with the name of its variant and its first cluster version.
            #[cfg(test)]
            #[allow(dead_code, reason = "only those of the commands are compared with recorded logs")]
            pub(crate) const VERSIONS: &[(u8, &str, u32)] = &[$(($tag, stringify!($variant), $version),)*];
        }
    };
}
pub(crate) use versioned;

/// A field of a sparse struct. A field with its default value is left out.
pub(crate) trait SparseField: Default + PartialEq {
    /// Appends the encoding of a value other than the default.
    fn encode_present(&self, out: &mut Vec<u8>);
    /// Reads one value from the front of the bytes, and may reuse the memory of `self`.
    fn overwrite_present(&mut self, bytes: &mut &[u8]) -> Option<()>;
}

impl<T: Encodable + PartialEq> SparseField for Option<T> {
    fn encode_present(&self, out: &mut Vec<u8>) {
        self.iter().for_each(|value| value.encode_into(out));
    }
    fn overwrite_present(&mut self, bytes: &mut &[u8]) -> Option<()> {
        match self {
            Some(value) => value.overwrite_from(bytes)?,
            None => *self = Some(T::decode_from(bytes)?),
        }
        Some(())
    }
}

impl<T: Encodable + PartialEq> SparseField for Vec<T> {
    fn encode_present(&self, out: &mut Vec<u8>) {
        self.encode_into(out);
    }
    fn overwrite_present(&mut self, bytes: &mut &[u8]) -> Option<()> {
        self.overwrite_from(bytes)
    }
}

macro_rules! sparse_fields {
    ($($type:ty),* $(,)?) => {$(
        impl SparseField for $type {
            fn encode_present(&self, out: &mut Vec<u8>) {
                self.encode_into(out);
            }
            fn overwrite_present(&mut self, bytes: &mut &[u8]) -> Option<()> {
                self.overwrite_from(bytes)
            }
        }
    )*};
}
sparse_fields!(u32, u64, bool, Versioning);

/// Defines a sparse struct and its encoding. The tags are in ascending order, and never reused. The struct
/// must be the last field of its record, because decoding takes all remaining bytes.
macro_rules! sparse {
    ($(#[$meta:meta])* pub struct $name:ident {
        $($(#[$field_meta:meta])* $tag:literal $field:ident: $type:ty,)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, PartialEq, Eq, Debug, Default)]
        pub struct $name {
            $($(#[$field_meta])* pub $field: $type,)*
        }
        impl $crate::schema::codec::Encodable for $name {
            fn encode_into(&self, out: &mut Vec<u8>) {
                $(if self.$field != <$type>::default() {
                    out.push($tag);
                    $crate::schema::codec::SparseField::encode_present(&self.$field, out);
                })*
            }
            fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
                let mut found = Self::default();
                $crate::schema::codec::Encodable::overwrite_from(&mut found, bytes)?;
                Some(found)
            }
            fn overwrite_from(&mut self, bytes: &mut &[u8]) -> Option<()> {
                $(if let [$tag, rest @ ..] = *bytes {
                    *bytes = rest;
                    $crate::schema::codec::SparseField::overwrite_present(&mut self.$field, bytes)?;
                    // A default value must be left out: each value has only one encoding.
                    if self.$field == <$type>::default() {
                        return None;
                    }
                } else {
                    self.$field = <$type>::default();
                })*
                // Any further tag is unknown, repeated or out of order.
                bytes.is_empty().then_some(())
            }
        }
    };
}
pub(crate) use sparse;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn integers_have_exactly_one_encoding() {
        for value in [0, 1, 127, 128, 300, u64::MAX] {
            let bytes = encode(&value);
            assert_eq!(decode::<u64>(&bytes), Ok(value));
        }
        for bad in [
            &[1, 0x80, 0][..],
            &[1, 0x80],
            &[1],
            &[1, 0, 0],
            &[1, 255, 255, 255, 255, 255, 255, 255, 255, 255, 2],
        ] {
            assert_eq!(decode::<u64>(bad), Err(DecodeError::Malformed), "{bad:?}");
        }
        assert_eq!(decode::<u64>(&[2, 0]), Err(DecodeError::UnknownFormat(2)));
        assert_eq!(decode::<u32>(&encode(&u64::MAX)), Err(DecodeError::Malformed));
    }

    sparse! {
        #[allow(unreachable_pub, reason = "the macro makes public types")]
        pub struct Some3 {
            1 first: Option<u64>,
            3 second: u32,
            4 third: Option<i64>,
        }
    }

    #[test]
    fn sparse_fields_have_exactly_one_encoding() {
        let all = Some3 { first: Some(0), second: 7, third: Some(-2) };
        for (value, bytes) in [
            (Some3::default(), &[1][..]),
            (Some3 { second: 7, ..Some3::default() }, &[1, 3, 7]),
            (all, &[1, 1, 0, 3, 7, 4, 3]),
        ] {
            assert_eq!((encode(&value), decode::<Some3>(bytes)), (bytes.to_vec(), Ok(value)));
        }
        for bad in [&[1, 3, 0][..], &[1, 3], &[1, 3, 7, 3, 7], &[1, 4, 0, 3, 7], &[1, 2, 7]] {
            assert_eq!(decode::<Some3>(bad), Err(DecodeError::Malformed), "{bad:?}");
        }
    }

    #[test]
    fn signed_integers_keep_their_value() {
        for value in [0, 1, -1, 300, -300, i64::MAX, i64::MIN] {
            assert_eq!(decode::<i64>(&encode(&value)), Ok(value));
        }
        assert_eq!(encode(&-2_i64), [1, 3]);
    }

    #[test]
    fn decoding_in_place_accepts_the_same_bytes() {
        for bytes in [&[1, 1, 7][..], &[1, 0], &[1, 2, 7], &[1, 1, 7, 7], &[2, 0], &[]] {
            let mut list = vec![4_u64, 5, 6];
            let outcome = decode_in_place(&mut list, bytes);
            assert_eq!(outcome.and(Some(list)), decode::<Vec<u64>>(bytes).ok());
        }
    }

    #[test]
    fn decoding_in_place_keeps_no_earlier_sparse_field() {
        let mut value = Some3::default();
        for bytes in [&[1, 1, 0, 3, 7, 4, 3][..], &[1, 1, 9], &[1, 4, 5], &[1]] {
            decode_in_place(&mut value, bytes).unwrap();
            assert_eq!(encode(&value), bytes);
        }
    }

    #[test]
    fn wrong_length_allocates_no_memory() {
        assert_eq!(decode::<Vec<u64>>(&encode(&u64::MAX)), Err(DecodeError::Malformed));
        assert_eq!(decode::<String>(&encode(&(1_u64 << 40))), Err(DecodeError::Malformed));
    }

    proptest! {
        #![proptest_config(crate::tests::config(200))]

        #[test]
        fn decoded_values_encode_to_the_same_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            if let Ok(value) = decode::<(Vec<(u64, bool)>, Option<String>)>(&bytes) {
                prop_assert_eq!(encode(&value), bytes);
            }
        }
    }
}
