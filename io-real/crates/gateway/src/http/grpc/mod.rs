//! gRPC on the client port. A call's request is a field of `Command`, and its reply the same field of `Frame`, so one handler
//! serves all methods of the schema.

mod codec;
mod health;
mod lifetime;
mod publish_stream;

use std::pin::Pin;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use axum::{Extension, Router};
use prost::encoding::{self, WireType};
use serde_json::json;
use tigerchat_core::edge::Encoding;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::wire::proto;
use tonic::Status;
use tonic::server::{Grpc, ServerStreamingService, UnaryService};

use self::codec::{Frames, Verbatim};
use super::api_error::ApiError;
use super::call::acting_user;
use super::refusal::Refusal;
use super::routes::Caller;
use super::{Shared, subscription};
use crate::schema::{self, Method};

/// The prefix of a message: a flag and a length.
const PREFIX: usize = 5;
/// The largest request to the health and reflection services, which need no token.
const SERVICE_REQUEST_MAX: usize = 4096;
/// The fields `id` and `acting_as` of `Command`.
const ID: u32 = 1;
const ACTING_AS: u32 = 2;

pub(super) fn router(shared: &Arc<Shared>) -> Router {
    let reflection = || {
        let builder = tonic_reflection::server::Builder::configure();
        builder
            .register_encoded_file_descriptor_set(&schema::DESCRIPTOR)
            .register_encoded_file_descriptor_set(health::DESCRIPTOR)
    };
    let current = reflection().build_v1().expect("generated").max_decoding_message_size(SERVICE_REQUEST_MAX);
    let older =
        reflection().build_v1alpha().expect("generated").max_decoding_message_size(SERVICE_REQUEST_MAX);
    Router::new()
        .route(&format!("/{}/{{method}}", schema::SERVICE), post(serve))
        .route(&format!("/{}/PublishStream", schema::SERVICE), post(publish_stream::serve))
        .route("/grpc.health.v1.Health/{method}", health::route(shared))
        .route_service("/grpc.reflection.v1.ServerReflection/{method}", current)
        .route_service("/grpc.reflection.v1alpha.ServerReflection/{method}", older)
        .route_layer(middleware::from_fn(admit))
}

pub(super) fn is_call(headers: &HeaderMap) -> bool {
    let kind =
        headers.get(CONTENT_TYPE).and_then(|it| it.as_bytes().split(|byte| b"+; ".contains(byte)).next());
    kind.is_some_and(|kind| kind.eq_ignore_ascii_case(b"application/grpc"))
}

pub(super) fn refuse(refusal: Refusal) -> Response {
    crate::monitoring::count_http_refusal(refusal.status().1);
    status(refusal.into()).into_http()
}

/// Another client would take a gRPC error, which has status 200, for a success.
async fn admit(Extension(caller): Extension<Caller>, request: Request, next: Next) -> Response {
    if is_call(request.headers()) {
        lifetime::run(&caller, request, next).await
    } else {
        Refusal::NotGrpc.into_response()
    }
}

async fn serve(Extension(caller): Extension<Caller>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let Some(method) = head.uri.path().rsplit('/').next().and_then(schema::rpc) else {
        return Status::unimplemented("10002 unknown_method: the method does not exist").into_http();
    };
    // Read here, so that it has the limits of every other body.
    let body = match caller.read_body(body, PREFIX + caller.settings.frame_max).await {
        Ok(body) => Body::from(Bytes::from_owner(body)),
        // The limit is that of the message, without its prefix.
        Err(Refusal::BodyTooLarge(limit)) => return refuse(Refusal::BodyTooLarge(limit - PREFIX)),
        Err(refusal) => return refuse(refusal),
    };
    let call = Call { caller, method, acting: acting_user(&head.headers) };
    let (request, mut grpc) = (Request::from_parts(head, body), Grpc::new(Verbatim));
    let response = if method.name == "subscribe" {
        grpc.server_streaming(call, request).await
    } else {
        grpc.unary(call, request).await
    };
    response.into_response()
}

#[derive(Clone)]
struct Call {
    caller: Caller,
    method: &'static Method,
    acting: Result<Option<String>, ApiError>,
}

type Reply<T> = Pin<Box<dyn Future<Output = Result<tonic::Response<T>, Status>> + Send>>;

fn reply<T>(result: impl Future<Output = Result<T, ApiError>> + Send + 'static) -> Reply<T> {
    Box::pin(async { result.await.map(tonic::Response::new).map_err(status) })
}

impl UnaryService<Bytes> for Call {
    type Response = Bytes;
    type Future = Reply<Bytes>;

    fn call(&mut self, request: tonic::Request<Bytes>) -> Reply<Bytes> {
        reply(unary(self.clone(), request.into_inner()))
    }
}

impl ServerStreamingService<Bytes> for Call {
    type Response = Bytes;
    type ResponseStream = Frames;
    type Future = Reply<Frames>;

    fn call(&mut self, request: tonic::Request<Bytes>) -> Reply<Frames> {
        reply(subscribe(self.clone(), request.into_inner()))
    }
}

async fn unary(Call { caller, method, acting }: Call, request: Bytes) -> Result<Bytes, ApiError> {
    let frame = caller.call_binary(command(method, (1, acting?), &request)?).await?;
    // Past the id, and the key and length of the reply. Each is a varint.
    let mut reply = &frame[..];
    (0..4)
        .try_for_each(|_| encoding::decode_varint(&mut reply).map(drop))
        .map_err(|_| ErrorCode::Internal)?;
    Ok(Bytes::from_owner(caller.hold_response(reply.to_vec(), false)?))
}

async fn subscribe(Call { caller, method, acting }: Call, request: Bytes) -> Result<Frames, ApiError> {
    let (connect, command) = (json!({ "as": acting? }), command(method, (2, None), &request)?);
    let reserved = subscription::reserve(&caller)?;
    Ok(Frames::new(subscription::open(&caller, Encoding::ProtobufStream, connect, command, reserved).await?))
}

/// The `Command` for a call's request. One that cannot be read is refused before the token is checked.
fn command(
    method: &Method,
    (id, acting): (u64, Option<String>),
    request: &[u8],
) -> Result<Vec<u8>, ApiError> {
    let mut bytes = Vec::with_capacity(request.len() + 16);
    encoding::uint64::encode(ID, &id, &mut bytes);
    acting.iter().for_each(|user| encoding::string::encode(ACTING_AS, user, &mut bytes));
    encoding::encode_key(method.number, WireType::LengthDelimited, &mut bytes);
    encoding::encode_varint(request.len() as u64, &mut bytes);
    bytes.extend_from_slice(request);
    proto::check_command(&bytes).map(|()| bytes).map_err(|invalid| match invalid.explain() {
        (_, Some(field), cause) => ApiError::new(ErrorCode::Malformed, format_args!("`{field}` {cause}")),
        (_, None, cause) => ApiError::new(ErrorCode::Malformed, cause),
    })
}

/// The error's number and details are also in the trailers.
fn status(error: ApiError) -> Status {
    let (entry, message) = (error.code.entry(), error.details["message"].as_str().unwrap_or_default());
    let mut status = Status::new(error.grpc_code(), format!("{} {}: {message}", entry.code, entry.name));
    for (member, key) in [
        ("code", "tigerchat-code"),
        ("seq", "tigerchat-seq"),
        ("committed", "tigerchat-committed"),
        ("cluster", "tigerchat-cluster"),
        ("home", "tigerchat-home"),
        ("forks", "tigerchat-forks"),
        ("retry_after_ms", "grpc-retry-pushback-ms"),
    ] {
        if let Some(value) =
            error.details.get(member).and_then(|value| value.to_string().trim_matches('"').parse().ok())
        {
            status.metadata_mut().insert(key, value);
        }
    }
    status
}
