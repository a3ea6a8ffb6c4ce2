//! Records an HTTP request when its response ends, or when its client leaves.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::CONTENT_LENGTH;
use hyper::{Method, Response};

use super::{Access, AccessLog, Meter, Outcome};
use crate::cluster::users::{BadLogin, NoSession, SessionSecrets, UserWatch};

/// A request that is under way. It is recorded when this value is dropped.
pub struct HttpAccess {
    log: AccessLog,
    /// The port fills this in as it learns about the request.
    pub line: Access<'static>,
    /// Whether the request's credential was rejected. The line's `user` is then the name that the client
    /// claimed.
    pub is_failed_login: bool,
    has_no_body: bool,
    began: Instant,
    /// The time until the response began.
    answered_us: Option<u64>,
}

impl HttpAccess {
    /// Starts tracking a request.
    pub fn begin(
        log: &AccessLog,
        service: &'static str,
        from: Option<std::net::IpAddr>,
        method: &Method,
    ) -> Self {
        let from = from.map(|it| it.to_canonical());
        Self {
            log: log.clone(),
            line: Access { service: service.into(), from, ..Access::default() },
            is_failed_login: false,
            has_no_body: method == Method::HEAD,
            began: Instant::now(),
            answered_us: None,
        }
    }

    /// The meter of the request's user.
    pub fn meter(&self) -> Meter {
        let user = if self.is_failed_login { "" } else { &self.line.user };
        self.log.meters().of(&self.line.service, user)
    }

    /// Records that the request's credential was rejected.
    pub fn refuse(&mut self, BadLogin { user, cause }: &BadLogin) {
        (self.line.user, self.line.detail) = (user.clone().into(), (*cause).into());
        self.is_failed_login = true;
    }

    /// Records the result of a request for a session of `user`. That user may not exist.
    pub fn note_session(
        &mut self,
        users: &UserWatch,
        user: &str,
        answer: &Result<SessionSecrets, NoSession>,
    ) {
        match answer {
            Ok(session) => {
                self.line.user = session.user.clone().into();
                self.line.subject = session.subject.clone().into();
                self.line.detail = format!("issued {}", session.access_key).into();
            }
            Err(refusal) => {
                if self.line.user.is_empty() && users.current().by_name(user).is_some() {
                    self.line.user = user.to_owned().into();
                }
                self.is_failed_login = refusal.failed_login().is_some();
                self.line.detail =
                    refusal.failed_login().unwrap_or_else(|| refusal.to_string()).into();
            }
        }
    }

    /// Writes an additional line for another object that the request has touched.
    pub fn record_part(&self, action: &str, path: &str, outcome: Outcome, detail: &str) {
        let (action, path, detail) = (action.into(), path.into(), detail.into());
        self.log.record(&mut Access { action, path, outcome, detail, ..self.line.clone() });
    }

    /// Wraps the response body, so that the request is recorded once the response has been sent.
    pub fn answer<B: Body>(mut self, response: Response<B>) -> Response<Recorded<B>> {
        let status = response.status().as_u16();
        (self.line.status, self.line.outcome) = (Some(status), Outcome::of_status(status));
        self.answered_us = Some(self.began.elapsed().as_micros() as u64);
        let announced = response.headers().get(CONTENT_LENGTH);
        let length = match self.has_no_body || matches!(status, 204 | 304) {
            true => Some(0),
            false => announced.and_then(|it| it.to_str().ok()?.parse().ok()),
        };
        response.map(|body| Recorded {
            length: length.or(body.size_hint().exact()),
            body,
            access: self,
        })
    }
}

impl Drop for HttpAccess {
    fn drop(&mut self) {
        self.line.duration_us = self.began.elapsed().as_micros() as u64;
        self.meter().update(|usage| {
            usage.count(self.answered_us, self.line.outcome != Outcome::Ok);
            usage.received_bytes += self.line.received_bytes;
            usage.sent_bytes += self.line.sent_bytes;
        });
        match self.is_failed_login {
            true => self.log.record_failed_login(std::mem::take(&mut self.line)),
            false => self.log.record(&mut self.line),
        }
    }
}

/// A response's body that counts its bytes.
pub struct Recorded<B> {
    body: B,
    /// The body's total length, once it is known. The connection stops polling the body after that many
    /// bytes.
    length: Option<u64>,
    access: HttpAccess,
}

impl<B> Drop for Recorded<B> {
    fn drop(&mut self) {
        let line = &mut self.access.line;
        if line.outcome == Outcome::Ok && self.length.is_none_or(|it| line.sent_bytes < it) {
            line.outcome = Outcome::CutOff;
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Recorded<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let data = frame.as_ref().and_then(|it| it.as_ref().ok()?.data_ref());
        self.access.line.sent_bytes += data.map_or(0, |it| it.len() as u64);
        if frame.is_none() || data.is_some() && self.body.is_end_stream() {
            self.length = self.length.or(Some(self.access.line.sent_bytes));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
