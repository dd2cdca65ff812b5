//! Receives request bodies, with a maximum size and a minimum rate.

use std::future::poll_fn;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use dynamo_service::pace::Pace;
use dynamo_service::quota::SMALL_BYTES_MAX;
use http::header::{CONNECTION, EXPECT};
use http::{HeaderValue, Request};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use serde::de::DeserializeOwned;

use crate::abandoned::Abandoned;
use crate::problem::{Problem, ProblemKind};
use crate::state::HttpState;

/// How much of an oversized body the server reads and discards. Some clients read the response only
/// after they have sent the whole body, and would otherwise miss the refusal. If the body is still
/// longer, the server closes the connection.
const DISCARDED_BYTES_MAX: usize = 32 << 20;

/// The most memory that [`receive`] needs for a body: none if it is declared too large.
pub(crate) fn expected_bytes(body: &Body, bytes_max: usize) -> usize {
    declared_bytes(body).map_or(bytes_max, |bytes| if bytes > bytes_max { 0 } else { bytes })
}

/// Receives a body of at most `bytes_max`.
pub(crate) async fn receive(
    state: &HttpState,
    request: Request<Body>,
    bytes_max: usize,
) -> Result<Bytes, Problem> {
    let awaits_continue = request.headers().contains_key(EXPECT);
    let declared = declared_bytes(request.body());
    let pace = Pace::new(&state.settings.http, state.clock);
    let abandoned = request.extensions().get::<Abandoned>().cloned();
    let mut upload = Upload { body: request.into_body(), pace, abandoned };
    if let Some(bytes) = declared.filter(|bytes| *bytes > bytes_max) {
        // The first read of the body would send `100 Continue`, which starts the upload.
        if awaits_continue || bytes > DISCARDED_BYTES_MAX {
            return Err(
                too_large(bytes_max).with_header(CONNECTION, HeaderValue::from_static("close"))
            );
        }
        upload.discard().await;
        return Err(too_large(bytes_max));
    }
    let Some(first) = upload.next().await? else { return Ok(Bytes::new()) };
    if declared == Some(first.len()) {
        return Ok(first);
    }
    if declared > Some(SMALL_BYTES_MAX) {
        // Fresh memory is slow at its first use.
        state.door.slice().await;
    }
    let mut whole = BytesMut::with_capacity(declared.unwrap_or(first.len()));
    let mut piece = Some(first);
    while let Some(bytes) = piece {
        if whole.len() + bytes.len() > bytes_max {
            upload.discard().await;
            return Err(too_large(bytes_max));
        }
        whole.extend_from_slice(&bytes);
        piece = upload.next().await?;
    }
    Ok(whole.freeze())
}

/// Parses a JSON body, which may come from a file with a byte order mark or in UTF-16.
pub(crate) fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    parse_with(bytes, |text| dynamo_json::short_errors::from_str(text))
}

/// Like [`parse_json`], for a type with raw values. An error may quote a whole string before it is cut, so the body
/// must be small.
pub(crate) fn parse_raw_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    const ERROR_CHARS_MAX: usize = 300;
    let cut = |error: serde_json::Error| error.to_string().chars().take(ERROR_CHARS_MAX).collect();
    parse_with(bytes, |text| serde_json::from_str(text).map_err(cut))
}

fn parse_with<T>(bytes: &[u8], parse: impl Fn(&str) -> Result<T, String>) -> Result<T, String> {
    let text =
        dynamo_text::decode(bytes).map_err(|error| format!("cannot read the body: {error}"))?;
    // Serde would read a list as the fields in their order, and an empty one as all defaults.
    if text.trim_start().starts_with('[') {
        return Err("the body is a list; send a JSON object".to_owned());
    }
    parse(&text)
}

struct Upload {
    body: Body,
    pace: Pace,
    abandoned: Option<Abandoned>,
}

impl Upload {
    async fn next(&mut self) -> Result<Option<Bytes>, Problem> {
        loop {
            let frame = tokio::select! {
                biased;
                frame = self.body.frame() => frame,
                () = poll_fn(|cx| self.pace.poll_exhausted(cx)) => return Err(too_slow()),
            };
            // Without its connection, a body may seem to end where it was only cut off.
            let is_abandoned = self.abandoned.as_ref().is_some_and(Abandoned::is_set);
            if frame.is_none() && is_abandoned && !self.body.is_end_stream() {
                let detail = "the connection closed before the end of the body";
                return Err(Problem::new(ProblemKind::MalformedRequest, detail));
            }
            let Some(frame) = frame else { return Ok(None) };
            let frame = frame.map_err(|error| {
                let detail = format!("cannot read the body: {error}");
                Problem::new(ProblemKind::MalformedRequest, detail)
            })?;
            // A frame without data holds trailers, which have no meaning here.
            if let Ok(data) = frame.into_data() {
                self.pace.advance(data.len());
                return Ok(Some(data));
            }
        }
    }

    async fn discard(mut self) {
        let mut discarded = 0;
        while discarded < DISCARDED_BYTES_MAX {
            match self.next().await {
                Ok(Some(bytes)) => discarded += bytes.len(),
                Ok(None) | Err(_) => return,
            }
        }
    }
}

fn declared_bytes(body: &Body) -> Option<usize> {
    body.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX))
}

fn too_large(bytes_max: usize) -> Problem {
    let detail = format!("the body exceeds the limit of {bytes_max} bytes; send a smaller one");
    Problem::new(ProblemKind::ValueTooLarge, detail)
}

fn too_slow() -> Problem {
    let detail = "the body stalled or arrived too slowly; send it faster, or change \
                  http.body_timeout and http.body_rate_min";
    Problem::new(ProblemKind::RequestTimeout, detail)
}
