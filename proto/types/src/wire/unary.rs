//! Unary gRPC calls with the types of their messages erased. `build.rs` makes the generated clients and servers call this.
//!
//! tonic's code for a call is generic over both messages, and would be compiled again for each of our calls. The bytes on
//! the wire are the same, and they are copied no more often.

use bytes::{Buf, Bytes};
use prost::Message;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codec::{Codec, DecodeBuf, Decoder, EnabledCompressionEncodings, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{self, BoxFuture, StdError, http};
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

trait Encode: Send + Sync {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), prost::EncodeError>;
}

impl<M: Message> Encode for M {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), prost::EncodeError> {
        self.encode(buffer)
    }
}

type AnyMessage = Box<dyn Encode>;

/// Encodes any message, and leaves the decoding to the caller.
struct AnyCodec;

impl Codec for AnyCodec {
    type Encode = AnyMessage;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }
    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for AnyCodec {
    type Item = AnyMessage;
    type Error = Status;

    fn encode(&mut self, message: AnyMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode_to(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for AnyCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// The status that tonic's own codec gives.
fn undecodable(error: &prost::DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// Like [`tonic::client::Grpc::unary`].
pub(crate) async fn call<T, In: Message + 'static, Out: Message + Default>(
    client: &mut tonic::client::Grpc<T>,
    request: Request<In>,
    path: PathAndQuery,
    _: ProstCodec<In, Out>,
) -> Result<Response<Out>, Status>
where
    T: GrpcService<Body>,
    T::ResponseBody: codegen::Body + Send + 'static,
    <T::ResponseBody as codegen::Body>::Error: Into<StdError>,
{
    let (metadata, extensions, message) = request.into_parts();
    let request = Request::from_parts(metadata, extensions, Box::new(message) as AnyMessage);
    let (metadata, bytes, extensions) = client.unary(request, path, AnyCodec).await?.into_parts();
    match Out::decode(bytes) {
        Ok(reply) => Ok(Response::from_parts(metadata, reply, extensions)),
        Err(error) => Err(undecodable(&error)),
    }
}

/// The settings of a generated server.
pub(crate) struct ServerSettings {
    pub(crate) accept_compression_encodings: EnabledCompressionEncodings,
    pub(crate) send_compression_encodings: EnabledCompressionEncodings,
    pub(crate) max_decoding_message_size: Option<usize>,
    pub(crate) max_encoding_message_size: Option<usize>,
}

type AnyAnswer = BoxFuture<Response<AnyMessage>, Status>;

struct AnyHandler(Box<dyn FnMut(Request<Bytes>) -> AnyAnswer + Send>);

impl UnaryService<Bytes> for AnyHandler {
    type Response = AnyMessage;
    type Future = AnyAnswer;

    fn call(&mut self, request: Request<Bytes>) -> AnyAnswer {
        self.0(request)
    }
}

/// Like [`tonic::server::Grpc::unary`].
pub(crate) fn serve<H, In: Message + Default, Out: Message + 'static, B>(
    mut handler: H,
    request: http::Request<B>,
    settings: ServerSettings,
    _: ProstCodec<Out, In>,
) -> impl Future<Output = http::Response<Body>> + Send
where
    H: UnaryService<In, Response = Out, Future = BoxFuture<Response<Out>, Status>> + Send + 'static,
    B: codegen::Body + Send + 'static,
    B::Error: Into<StdError> + Send,
{
    let handler = move |request: Request<Bytes>| -> AnyAnswer {
        let (metadata, extensions, bytes) = request.into_parts();
        match In::decode(bytes) {
            Ok(message) => erase_reply(handler.call(Request::from_parts(metadata, extensions, message))),
            Err(error) => Box::pin(std::future::ready(Err(undecodable(&error)))),
        }
    };
    serve_any(AnyHandler(Box::new(handler)), request, settings)
}

fn erase_reply<Out: Message + 'static>(answer: BoxFuture<Response<Out>, Status>) -> AnyAnswer {
    Box::pin(async move { Ok(answer.await?.map(|reply| Box::new(reply) as AnyMessage)) })
}

async fn serve_any<B>(
    handler: AnyHandler,
    request: http::Request<B>,
    settings: ServerSettings,
) -> http::Response<Body>
where
    B: codegen::Body + Send + 'static,
    B::Error: Into<StdError> + Send,
{
    tonic::server::Grpc::new(AnyCodec)
        .apply_compression_config(settings.accept_compression_encodings, settings.send_compression_encodings)
        .apply_max_message_size_config(settings.max_decoding_message_size, settings.max_encoding_message_size)
        .unary(handler, request)
        .await
}

#[cfg(test)]
mod tests {
    /// Fails if a new release of tonic generates other text, which `build.rs` then leaves as it is.
    #[test]
    fn all_unary_calls_go_through_this_module() {
        let generated = include_str!(concat!(env!("OUT_DIR"), "/gfs.v1.rs"));
        assert!(!generated.contains(".unary(") && generated.contains("unary::serve("));
    }
}
