//! How a route of the admin port is declared. The router, the check of grants, the commands and
//! `docs/reference/routes.md` all follow these declarations.

use std::borrow::Cow;
use std::fmt::Display;
use std::marker::PhantomData;

use serde::{Deserialize, Serialize};

/// The authentication that a request needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// None: the answer is public, or the handler checks a proof of its own.
    Nothing,
    /// The request must come from an authenticated user.
    User,
    /// The request's user must have this grant.
    Grant(&'static str),
}

/// The kind of access that a request makes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// It shows no client data, so the dashboard's cookie is enough to authorize it.
    Status,
    /// It reads data.
    Read,
    /// It reads data that the viewers of `[admin_access]` must not see.
    Secret,
    /// It changes something, so its outcome is unknown if the reply is lost.
    Change,
}

/// A route, without the types of its bodies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Route {
    pub method: &'static str,
    /// `{name}` stands for one segment, `{file}` for one with a dot, and `{*name}` for any rest.
    pub path: &'static str,
    pub need: Need,
    pub effect: Effect,
    /// Its text on the reference page. An internal route has none.
    pub summary: &'static str,
}

/// A request, without the type of its reply.
#[expect(missing_docs, reason = "the names say it")]
pub struct Request {
    pub route: Route,
    /// The path and the query.
    pub target: Cow<'static, str>,
    pub body: Vec<u8>,
}

impl Request {
    fn fill(&mut self, value: &dyn Display) {
        let parameter = self.target.find('{').zip(self.target.find('}'));
        let (start, end) = parameter.expect("the path has a further parameter");
        self.target.to_mut().replace_range(start..=end, &value.to_string());
    }
}

/// A body that is passed on as bytes. All others are JSON.
pub enum Raw {}

/// A request with the reply type `R`. If `B` is not `()`, add a body of that type before sending.
pub struct Call<R = Raw, B = ()> {
    /// What is sent.
    pub request: Request,
    types: PhantomData<fn(B) -> R>,
}

impl<R, B> Call<R, B> {
    /// Creates a call. [`Self::at`] fills in the path's parameters.
    pub const fn new(route: Route) -> Self {
        let target = Cow::Borrowed(route.path);
        Self { request: Request { route, target, body: Vec::new() }, types: PhantomData }
    }

    /// Fills in the path's next parameter.
    pub fn at(mut self, value: impl Display) -> Self {
        self.request.fill(&value);
        self
    }

    /// Adds a query, unless it is empty.
    pub fn query(mut self, query: &str) -> Self {
        if !query.is_empty() {
            self.request.target.to_mut().extend(["?", query]);
        }
        self
    }

    /// Adds the encoded body.
    pub fn body(self, body: Vec<u8>) -> Call<R> {
        Call { request: Request { body, ..self.request }, types: PhantomData }
    }

    /// Sets the reply's type. This is for replies that contain the services' types, which the route's
    /// declaration cannot name.
    pub fn read_as<T>(self) -> Call<T, B> {
        Call { request: self.request, types: PhantomData }
    }
}

/// The errors on which clients act, where the HTTP status does not tell them apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// The service is down until an operator acts. The request may be the cause, so it must not be
    /// repeated.
    Parked,
    /// The route exists, but the named instance does not.
    NoInstance,
    /// A code of a newer build.
    #[serde(other)]
    Other,
}

/// The body of a reply that is not a success.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ErrorReply {
    /// The cause, as human-readable text.
    pub error: String,
    /// The cause, as a machine-readable code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_code: Option<ErrorCode>,
    /// A copy of the HTTP status. A route sets it to promise that the request had no effect, unless the
    /// status is 504.
    #[serde(rename = "code", skip_serializing_if = "Option::is_none")]
    pub exact_status: Option<u16>,
}

/// Declares a [`Call`] for each route, and a list of all. The types default to `() => Raw`.
///
/// ```text
/// admin_routes! {
///     pub const ROUTES;
///     /// The text for the reference page.
///     INVITE = POST "/invitations", Grant(MEMBERS), Change, Terms => NewToken;
/// }
/// ```
#[macro_export]
macro_rules! admin_routes {
    ($visibility:vis const $list:ident; $(
        $(#[doc = $summary:literal])*
        $name:ident = $method:ident $path:literal, $need:ident $(($grant:expr))?, $effect:ident
        $(, $body:ty => $reply:ty)?;
    )*) => {
        /// The routes of this module.
        $visibility const $list: &[&$crate::admin::Route] = &[$(&$name.request.route),*];
        $(
            $(#[doc = $summary])*
            $visibility const $name: $crate::admin::Call<$($reply, $body)?> =
                $crate::admin::Call::new($crate::admin::Route {
                    method: stringify!($method),
                    path: $path,
                    need: $crate::admin::Need::$need $(($grant))?,
                    effect: $crate::admin::Effect::$effect,
                    summary: concat!($($summary),*),
                });
        )*
    };
}
