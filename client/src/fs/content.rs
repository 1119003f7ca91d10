//! Conversions from strings and buffers to the bytes to store.

use bytes::Bytes;

/// Bytes to store. Made from texts, slices, vectors and [`Bytes`]. Slices are copied, owned values are not.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Content(pub(crate) Bytes);

conversions! {
    into Content:
    (text: &str) => text.as_bytes().into();
    (text: &String) => text.as_bytes().into();
    (text: String) => Self(text.into());
    (bytes: &[u8]) => Self(Bytes::copy_from_slice(bytes));
    [const N: usize] (bytes: &[u8; N]) => bytes[..].into();
    (bytes: &Vec<u8>) => bytes[..].into();
    (bytes: Vec<u8>) => Self(bytes.into());
    (bytes: &Bytes) => Self(bytes.clone());
    (bytes: Bytes) => Self(bytes);
}
