//! Connects handlers to their declared routes, and builds their replies.

use axum::Router;
use axum::handler::Handler;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use quorate_contracts::admin::{Call, ErrorCode, ErrorReply, Route};
use quorate_runtime::cluster::records::{MalformedRecord, RecordError};
use serde::Serialize;

/// Adds declared routes to a router.
pub trait Serve<S> {
    /// Lets a handler answer a route.
    fn serve<R, B, T: 'static>(self, call: Call<R, B>, handler: impl Handler<T, S>) -> Self;
}

impl<S: Clone + Send + Sync + 'static> Serve<S> for Router<S> {
    fn serve<R, B, T: 'static>(self, call: Call<R, B>, handler: impl Handler<T, S>) -> Self {
        let route = call.request.route;
        self.route(route.path, on(method_of(route), handler))
    }
}

fn method_of(route: Route) -> MethodFilter {
    let method = route.method.parse::<Method>().ok().and_then(|it| it.try_into().ok());
    method.expect("a route has a standard method")
}

/// A handler's result.
pub type Answer<T> = Result<Json<T>, ApiError>;

/// A successful reply. Caches must not keep it, since it may hold a secret.
pub struct Json<T>(pub T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        let text = serde_json::to_string(&self.0).unwrap_or_default();
        ([(header::CACHE_CONTROL, "no-store")], json_response(StatusCode::OK, text)).into_response()
    }
}

/// Why a request has failed. After a 4xx status, nothing has changed.
#[derive(Clone, Debug)]
pub struct ApiError(pub StatusCode, pub ErrorReply);

impl ApiError {
    /// An error with any status.
    pub fn new(status: StatusCode, cause: impl ToString) -> Self {
        Self(status, ErrorReply { error: cause.to_string(), ..ErrorReply::default() })
    }

    /// The request is malformed.
    pub fn invalid(cause: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, cause)
    }

    /// The caller may not make the request.
    pub fn forbidden(cause: impl ToString) -> Self {
        Self::new(StatusCode::FORBIDDEN, cause)
    }

    /// The requested resource does not exist.
    pub fn not_found(cause: impl ToString) -> Self {
        Self::new(StatusCode::NOT_FOUND, cause)
    }

    /// The cluster's state forbids the request.
    pub fn conflict(cause: impl ToString) -> Self {
        Self::new(StatusCode::CONFLICT, cause)
    }

    /// A later attempt, or another node, may succeed.
    pub fn unavailable(cause: impl ToString) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, cause)
    }

    /// The event loop did not answer, because the node is shutting down or overloaded.
    pub fn unanswered() -> Self {
        Self::unavailable("the node is stopping, or too busy to answer")
    }

    /// Sets the code on which clients act.
    pub fn with_code(self, error_code: Option<ErrorCode>) -> Self {
        Self(self.0, ErrorReply { error_code, ..self.1 })
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        json_response(self.0, serde_json::json!(self.1))
    }
}

impl From<RecordError> for ApiError {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Unknown(_) => Self::new(StatusCode::GATEWAY_TIMEOUT, error),
            _ => Self::conflict(error),
        }
    }
}

impl From<MalformedRecord> for ApiError {
    fn from(record: MalformedRecord) -> Self {
        Self::conflict(record)
    }
}

/// Builds a response from the text of its JSON.
pub fn json_response(status: StatusCode, text: impl ToString) -> Response {
    let headers =
        [(header::CONTENT_TYPE, "application/json"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    (status, headers, text.to_string()).into_response()
}
