//! Turns the SDK's errors into Hadoop's exceptions.

use std::fmt::Display;
use std::num::TryFromIntError;

use gfs_client::fs::{self, Cause, ErrorKind};
use jni::objects::{JThrowable, JValue};
use jni::{Env, jni_sig, jni_str};

pub(crate) type Result<T> = std::result::Result<T, Failure>;

/// `Failures.java` has an exception for each of these names.
#[derive(Clone, Copy, Debug)]
enum Kind {
    NotFound,
    AlreadyExists,
    NotADirectory,
    IsADirectory,
    NotEmpty,
    BadPath,
    Denied,
    Full,
    Damaged,
    Interrupted,
    Other,
}

pub(crate) struct Failure {
    kind: Kind,
    message: String,
}

impl Failure {
    pub(crate) fn other(message: impl Into<String>) -> Self {
        Self { kind: Kind::Other, message: message.into() }
    }

    /// For a write to an open file. If that was deleted, it doesn't matter whether the write has arrived.
    pub(crate) fn of_write(error: fs::Error) -> Self {
        match error.kind() == ErrorKind::NotFound {
            true => Self { kind: Kind::NotFound, message: error.to_string() },
            false => error.into(),
        }
    }

    pub(crate) fn bug(what: impl Display) -> Self {
        Self::other(format!("internal error in the gfs connector: {what}"))
    }

    pub(crate) fn interrupted() -> Self {
        let message = "interrupted while waiting for gfs; a change may have been made".to_owned();
        Self { kind: Kind::Interrupted, message }
    }

    /// An exception that is pending already, such as an `OutOfMemoryError`, stays.
    pub(crate) fn throw(self, env: &mut Env<'_>) -> jni::errors::Result<()> {
        let kind = env.new_string(format!("{:?}", self.kind))?;
        let message = env.new_string(self.message)?;
        let made = env.call_static_method(
            jni_str!("io/gfs/hadoop/Failures"),
            jni_str!("exception"),
            jni_sig!("(Ljava/lang/String;Ljava/lang/String;)Ljava/lang/Exception;"),
            &[JValue::Object(&kind), JValue::Object(&message)],
        )?;
        let exception = env.cast_local::<JThrowable<'_>>(made.l()?)?;
        env.throw(exception)
    }
}

impl From<fs::Error> for Failure {
    fn from(error: fs::Error) -> Self {
        let kind = match (error.kind(), error.cause()) {
            (ErrorKind::Full, _) => Kind::Full,
            (ErrorKind::Damaged, _) => Kind::Damaged,
            // Engines take the kinds below for proof that nothing has changed, and would clean up a commit that has landed.
            _ if error.may_have_happened() || error.is_timeout() => Kind::Other,
            (ErrorKind::NotFound, _) => Kind::NotFound,
            _ if error.is_replaced() => Kind::NotFound,
            (ErrorKind::AlreadyExists, _) => Kind::AlreadyExists,
            (_, Some(Cause::NotADirectory { .. })) => Kind::NotADirectory,
            (_, Some(Cause::IsADirectory { .. })) => Kind::IsADirectory,
            (_, Some(Cause::BadPath { .. })) => Kind::BadPath,
            (ErrorKind::NotEmpty, _) => Kind::NotEmpty,
            (ErrorKind::PermissionDenied | ErrorKind::Protected, _) => Kind::Denied,
            _ => Kind::Other,
        };
        Self { kind, message: error.to_string() }
    }
}

impl From<jni::errors::Error> for Failure {
    fn from(error: jni::errors::Error) -> Self {
        Self::bug(error)
    }
}

impl From<TryFromIntError> for Failure {
    fn from(error: TryFromIntError) -> Self {
        Self::bug(error)
    }
}
