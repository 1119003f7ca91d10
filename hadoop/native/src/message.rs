//! Arguments and replies of calls, as in `Message.java`: big-endian numbers of 64 bits, and bytes after their length.
//!
//! Text is UTF-8. A missing number is -1.

use bytes::{Buf, Bytes};

use crate::failure::{Failure, Result};

pub(crate) struct Arguments(Bytes);

impl Arguments {
    pub(crate) fn new(request: Vec<u8>) -> Self {
        Self(request.into())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn number<T: TryFrom<i64>>(&mut self) -> Result<T> {
        self.optional()?.ok_or_else(|| Failure::bug("a call from Java lacks a numeric argument"))
    }

    pub(crate) fn optional<T: TryFrom<i64>>(&mut self) -> Result<Option<T>> {
        let number = self.0.try_get_i64().map_err(Failure::bug)?;
        let parse = || {
            T::try_from(number).map_err(|_| Failure::other(format!("the argument {number} is out of range")))
        };
        (number != -1).then(parse).transpose()
    }

    pub(crate) fn flag(&mut self) -> Result<bool> {
        Ok(self.number::<u8>()? != 0)
    }

    pub(crate) fn bytes(&mut self) -> Result<Bytes> {
        let length = self.number()?;
        Ok(self.0.split_to(length))
    }

    pub(crate) fn text(&mut self) -> Result<String> {
        String::from_utf8(self.bytes()?.into()).map_err(Failure::bug)
    }
}

#[must_use]
pub(crate) struct Reply(Vec<u8>);

impl Reply {
    pub(crate) fn new() -> Self {
        Self(Vec::new())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn number(mut self, number: impl TryInto<i64>) -> Self {
        self.0.extend(number.try_into().unwrap_or(i64::MAX).to_be_bytes());
        self
    }

    pub(crate) fn optional(self, number: Option<impl TryInto<i64>>) -> Self {
        match number {
            Some(number) => self.number(number),
            None => self.number(-1),
        }
    }

    pub(crate) fn bytes(mut self, bytes: &[u8]) -> Self {
        self = self.number(bytes.len());
        self.0.extend(bytes);
        self
    }

    pub(crate) fn text(self, text: &str) -> Self {
        self.bytes(text.as_bytes())
    }

    /// The number of items, and then each of them.
    pub(crate) fn list<T>(self, items: &[T], add: impl Fn(Self, &T) -> Self) -> Self {
        items.iter().fold(self.number(items.len()), add)
    }
}
