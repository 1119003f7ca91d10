//! The native library of the Hadoop connector: the native methods of `io.gfs.hadoop.Handle` (decision 0087).
//!
//! It offers the SDK's calls to Java threads. The Java classes give them the behaviour of HDFS.

mod accounts;
mod connection;
mod failure;
mod handles;
mod input;
mod message;
mod namespace;
mod output;
mod remove;
mod runtime;

use std::panic::{AssertUnwindSafe, catch_unwind};

use gfs_features as _;
use jni::errors::ThrowRuntimeExAndDefault;
use jni::objects::{JByteArray, JObject};
use jni::sys::{jint, jlong};
use jni::{Env, EnvUnowned, jni_mangle};

use crate::failure::{Failure, Result};
use crate::message::{Arguments, Reply};
use crate::runtime::block_on;

/// Runs the body of a native method. Failures and panics become exceptions.
fn run<'local, T: Default>(
    mut env: EnvUnowned<'local>,
    body: impl FnOnce(&mut Env<'local>) -> Result<T>,
) -> T {
    let guarded = |env: &mut Env<'local>| {
        let result = catch_unwind(AssertUnwindSafe(|| {
            let threads = runtime::Threads::shared()?;
            // The SDK's values start tasks, also when they are dropped.
            let _context = threads.enter();
            body(env)
        }));
        let result = result.unwrap_or_else(|_| Err(Failure::bug("a panic (see standard error for details)")));
        result.or_else(|failure| failure.throw(env).map(|()| T::default()))
    };
    env.with_env(guarded).resolve::<ThrowRuntimeExAndDefault>()
}

async fn dispatch(handle: i64, mut arguments: Arguments) -> Result<Reply> {
    match arguments.text()?.as_str() {
        "version" => Ok(Reply::new().text(env!("CARGO_PKG_VERSION"))),
        "connect" => connection::connect(arguments).await,
        "accountId" => accounts::id(arguments),
        "accountName" => accounts::name(arguments),
        "delegate" => connection::delegate(handles::find(handle)?.connection()?, arguments).await,
        "release" => {
            if let Some(handles::Object::Connection(fs)) = handles::remove(handle).as_deref() {
                fs.close().await;
            }
            Ok(Reply::new())
        }
        "unbuffer" => Ok(handles::find(handle)?.input()?.unbuffer().await),
        "sync" => handles::find(handle)?.output()?.lock().await.sync().await,
        method => connection::call(handles::find(handle)?.connection()?, method, arguments).await,
    }
}

/// All calls that move no content of a file.
#[jni_mangle("io.gfs.hadoop.Handle")]
pub fn native_call<'local>(
    env: EnvUnowned<'local>,
    _this: JObject<'local>,
    handle: jlong,
    request: JByteArray<'local>,
) -> JByteArray<'local> {
    run(env, |env| {
        let arguments = Arguments::new(env.convert_byte_array(&request)?);
        let reply = block_on(env, Box::pin(dispatch(handle, arguments)))?;
        Ok(env.byte_array_from_slice(reply.as_bytes())?)
    })
}

/// Reads up to `length` bytes, and reads ahead if the calls are sequential. Returns 0 at the end of the file.
#[jni_mangle("io.gfs.hadoop.Handle")]
pub fn native_read<'local>(
    env: EnvUnowned<'local>,
    _this: JObject<'local>,
    handle: jlong,
    position: jlong,
    target: JByteArray<'local>,
    offset: jint,
    length: jint,
) -> jint {
    run(env, |env| {
        let object = handles::find(handle)?;
        let bytes = block_on(env, object.input()?.read(position.try_into()?, length.try_into()?))?;
        target.set_region(env, offset, zerocopy::transmute_ref!(&bytes[..]))?;
        Ok(bytes.len().try_into()?)
    })
}

/// Reads exactly this range, which must be inside the file. Several threads may do that at a time.
#[jni_mangle("io.gfs.hadoop.Handle")]
pub fn native_read_range<'local>(
    env: EnvUnowned<'local>,
    _this: JObject<'local>,
    handle: jlong,
    position: jlong,
    target: JByteArray<'local>,
    offset: jint,
    length: jint,
) {
    run(env, |env| {
        let start = u64::try_from(position)?;
        let mut reader =
            handles::find(handle)?.input()?.file.reader_within(start..start + u64::try_from(length)?);
        let mut next = offset;
        while let Some(bytes) = block_on(env, async { Ok(reader.next().await?) })? {
            target.set_region(env, next, zerocopy::transmute_ref!(&bytes[..]))?;
            next += jint::try_from(bytes.len())?;
        }
        Ok(())
    });
}

/// Adds bytes to an output stream. With `is_last`, it also syncs them and reports the file's length, for `close`.
#[jni_mangle("io.gfs.hadoop.Handle")]
pub fn native_write<'local>(
    env: EnvUnowned<'local>,
    _this: JObject<'local>,
    handle: jlong,
    source: JByteArray<'local>,
    offset: jint,
    length: jint,
    is_last: bool,
) {
    run(env, |env| {
        let mut data = vec![0_u8; length.try_into()?];
        source.get_region(env, offset, zerocopy::transmute_mut!(&mut data[..]))?;
        let object = handles::find(handle)?;
        block_on(env, async {
            let mut output = object.output()?.lock().await;
            if is_last { output.finish(data.into()).await } else { output.write(data.into()).await }
        })
    });
}
