//! The type of all request and response bodies. With a single type, generic code is compiled only
//! once.

use bytes::Bytes;
use futures_util::stream::{Stream, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, SizeHint};
use std::any::Any;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The response to a request.
pub(crate) type Response = http::Response<Body>;

/// The error of any body.
pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The body of a request or a response.
#[derive(Debug)]
pub struct Body(Kind);

#[derive(Debug)]
enum Kind {
    /// The remaining bytes of a body in memory.
    Whole(Bytes),
    /// The body of a request over HTTP/2.
    Http2(http2::Body),
    /// A body of any other type, for example a stream.
    Other(UnsyncBoxBody<Bytes, BoxError>),
}

impl Body {
    /// Returns an empty body.
    pub(crate) fn empty() -> Self {
        whole(Bytes::new())
    }

    /// Wraps a body of any type. If `body` is already a [`Body`], it is returned without a second wrapper.
    pub(crate) fn new<B>(body: B) -> Self
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        // A downcast only returns a reference. The `Option` allows moving the body out through that reference.
        let mut body = Some(body);
        let same = (&mut body as &mut dyn Any).downcast_mut::<Option<Self>>();
        if let Some(same) = same.and_then(Option::take) {
            return same;
        }
        let http2 = (&mut body as &mut dyn Any).downcast_mut::<Option<http2::Body>>();
        if let Some(http2) = http2.and_then(Option::take) {
            return Self(Kind::Http2(http2));
        }
        body.map_or_else(Self::empty, |body| {
            Self(Kind::Other(body.map_err(Into::into).boxed_unsync()))
        })
    }

    /// See [`http2::Body::leave_connection_window`]. Has no effect on other bodies.
    pub(crate) fn leave_connection_window(&self) {
        if let Kind::Http2(body) = &self.0 {
            body.leave_connection_window();
        }
    }
}

impl Default for Body {
    fn default() -> Self {
        Self::empty()
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match &mut self.0 {
            Kind::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            Kind::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Kind::Http2(body) => Pin::new(body).poll_frame(context).map_err(BoxError::from),
            Kind::Other(body) => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Kind::Whole(bytes) => bytes.is_empty(),
            Kind::Http2(body) => body.is_end_stream(),
            Kind::Other(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Kind::Http2(body) => body.size_hint(),
            Kind::Other(body) => body.size_hint(),
        }
    }
}

/// Creates a `Body` from bytes that are all in memory.
pub(crate) fn whole(bytes: impl Into<Bytes>) -> Body {
    Body(Kind::Whole(bytes.into()))
}

/// Creates a `Body` from a stream. Each part is sent when the stream produces it.
pub(crate) fn in_parts<E>(parts: impl Stream<Item = Result<Bytes, E>> + Send + 'static) -> Body
where
    E: Into<BoxError> + 'static,
{
    Body::new(StreamBody::new(parts.map(|part| part.map(Frame::data))))
}
