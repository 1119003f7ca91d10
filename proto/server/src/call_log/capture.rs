//! Makes the record of a gRPC call or a data frame while it is answered.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::{HeaderMap, Request, Response};
use bytes::Bytes;
use gfs_transport::trace::trace_of_request;
use gfs_types::error::Error;
use gfs_types::frame::{Frame, Kind};
use gfs_types::id::TraceId;
use gfs_types::method::{Detail, Method};
use gfs_types::pb::CallRecord;
use gfs_types::time::machine_date_us;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::{Code, Status};

use super::format::BODY_BYTES_MAX;
use super::messages::{messages_of, strip};
use super::writer::CallLog;

/// Of a larger message only the size is logged. Every request of a client is smaller.
const MESSAGE_BYTES_MAX: usize = 96 * 1024;
const ERROR_BYTES_MAX: usize = 4096;
// Stripping at most doubles a message: a packed number gets a key of its own.
const _: () = assert!(4 * MESSAGE_BYTES_MAX + 2 * ERROR_BYTES_MAX < BODY_BYTES_MAX);
/// In gRPC, each message follows a flag and its length.
const GRPC_PREFIX_BYTES: usize = 5;
const REQUEST: usize = 0;
const REPLY: usize = 1;

/// A call that is being answered. Its record is written when it is dropped, so also if the caller leaves.
struct OpenCall {
    log: &'static CallLog,
    record: CallRecord,
    detail: Detail,
    /// The request and the reply, as far as they have passed; `None` if they are not kept.
    messages: [Option<Vec<u8>>; 2],
    /// Bytes before each message.
    prefix: usize,
    is_answered: bool,
}

impl OpenCall {
    fn begin(log: &'static CallLog, call: &str, trail: Option<TraceId>, peer: Option<SocketAddr>) -> Self {
        let record = CallRecord {
            began_us: machine_date_us(),
            call: call.to_owned(),
            trail: trail.map_or(0, TraceId::raw),
            peer: peer.map(|peer| peer.to_string()).unwrap_or_default(),
            ..CallRecord::default()
        };
        Self { log, record, detail: Detail::Messages, messages: [None, None], prefix: 0, is_answered: false }
    }

    /// Must come before the answer leaves: a replay relies on the end being earlier than the caller's next call.
    fn note_end(&mut self) {
        self.is_answered = true;
        self.record.took_us = machine_date_us().saturating_sub(self.record.began_us);
    }

    fn note_error(&mut self, error: &Error) {
        self.messages[REPLY] = None;
        self.record.error = format!("{error:?}").chars().take_while(char::is_ascii_alphabetic).collect();
        if self.detail == Detail::Messages {
            let text = error.to_string();
            text[..text.floor_char_boundary(ERROR_BYTES_MAX)].clone_into(&mut self.record.error_text);
        }
    }

    fn note_status(&mut self, headers: &HeaderMap) {
        if let Some(status) = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok) {
            self.note_error(&status.into());
        }
    }

    fn note_bytes(&mut self, side: usize, bytes: &[u8]) {
        *if side == REQUEST { &mut self.record.request_bytes } else { &mut self.record.reply_bytes } +=
            bytes.len() as u64;
        self.messages[side].take_if(|kept| kept.len() + bytes.len() > MESSAGE_BYTES_MAX);
        self.messages[side].iter_mut().for_each(|kept| kept.extend_from_slice(bytes));
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        if !self.is_answered {
            self.note_end();
            "NoAnswer".clone_into(&mut self.record.error);
        }
        let mut record = std::mem::take(&mut self.record);
        let names = messages_of(&record.call);
        let stripped = |side: usize| {
            strip(names?[side], self.messages[side].as_ref()?.get(self.prefix..)?).map(Bytes::from)
        };
        (record.request, record.reply) = (stripped(REQUEST), stripped(REPLY));
        self.log.add(record);
    }
}

/// Lets `answer` answer a gRPC call, and logs the call.
pub(crate) async fn answer_and_log<F: Future<Output = Response<Body>>>(
    log: &'static CallLog,
    method: Method,
    peer: Option<SocketAddr>,
    user: impl Future<Output = String>,
    request: Request<Body>,
    answer: impl FnOnce(Request<Body>) -> F,
) -> Response<Body> {
    let mut call = OpenCall::begin(log, method.name(), trace_of_request(request.headers()), peer);
    (call.detail, call.prefix) = (method.classes().detail, GRPC_PREFIX_BYTES);
    if call.detail == Detail::Messages {
        call.messages = [Some(Vec::new()), Some(Vec::new())];
    }
    call.record.user = user.await;
    let call = Arc::new(Mutex::new(call));
    let response = answer(request.map(|body| watch_body(body, call.clone(), REQUEST))).await;
    {
        let mut call = call.lock();
        call.note_end();
        call.note_status(response.headers());
    }
    response.map(|body| watch_body(body, call, REPLY))
}

fn watch_body(body: Body, call: Arc<Mutex<OpenCall>>, side: usize) -> Body {
    Body::new(body.map_frame(move |part| {
        let mut call = call.lock();
        part.data_ref().into_iter().for_each(|bytes| call.note_bytes(side, bytes));
        part.trailers_ref()
            .filter(|_| side == REPLY)
            .into_iter()
            .for_each(|trailers| call.note_status(trailers));
        part
    }))
}

/// Logs the requests of one data connection, which limits how many are open.
pub struct LoggedFrames {
    log: &'static CallLog,
    peer: Option<SocketAddr>,
    open: Mutex<BTreeMap<u64, OpenCall>>,
}

impl LoggedFrames {
    pub fn new(log: &'static CallLog, peer: Option<SocketAddr>) -> Self {
        Self { log, peer, open: Mutex::default() }
    }

    pub fn note_request(&self, frame: &Frame) {
        let head = &frame.head;
        let mut call = OpenCall::begin(self.log, head.kind.name(), frame.trail(), self.peer);
        (call.record.handle, call.record.version) = (head.handle.raw(), head.version.raw());
        (call.record.offset, call.record.request_bytes) = (head.offset, head.length.into());
        call.messages[REQUEST] = Some(frame.meta.to_vec());
        self.open.lock().insert(head.request, call);
    }

    pub fn note_answer(&self, frame: &Frame) {
        let Some(mut call) = self.open.lock().remove(&frame.head.request) else { return };
        call.note_end();
        call.record.reply_bytes = frame.head.length.into();
        call.messages[REPLY] = Some(frame.meta.to_vec());
        if frame.head.kind == Kind::Failed {
            call.note_error(&Error::from_wire(&frame.meta));
        }
    }
}
