//! A line of the access log. Operators ship these lines, so their JSON is a released format.

use std::borrow::Cow;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::cluster::users::Login;

/// Large enough for the longest S3 key together with its bucket name.
const PATH_BYTES_MAX: usize = 1_200;
const TEXT_BYTES_MAX: usize = 300;

/// The outcome of a request.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The request succeeded.
    Ok,
    /// The client's credential was rejected, or its user lacks the required grant.
    Denied,
    /// The request failed for any other reason.
    Failed,
    /// The connection closed while the response was being sent.
    CutOff,
    /// The connection closed before the response began. The request may have taken effect.
    #[default]
    Unknown,
}

impl Outcome {
    /// The outcome of a response with this HTTP status.
    pub fn of_status(status: u16) -> Self {
        match status {
            ..=399 => Self::Ok,
            401 | 403 => Self::Denied,
            _ => Self::Failed,
        }
    }

    /// The outcome's name in JSON.
    pub fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Denied => "denied",
            Self::Failed => "failed",
            Self::CutOff => "cut_off",
            Self::Unknown => "unknown",
        }
    }
}

/// One line of the access log. Empty fields are omitted from the JSON.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Access<'a> {
    /// When the request ended. The search expects this to be the first field.
    pub unix_ms: u64,
    /// The service, or one of its instances as `SERVICE@INSTANCE`.
    pub service: Cow<'a, str>,
    /// The user, unless the client is anonymous.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub user: Cow<'a, str>,
    /// The id of the credential.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub credential: Cow<'a, str>,
    /// The identity that requested the session, if the credential is a session.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub subject: Cow<'a, str>,
    /// The client's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<IpAddr>,
    /// The operation, by its protocol's name.
    pub action: Cow<'a, str>,
    /// The object, the file or the route.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub path: Cow<'a, str>,
    /// The outcome.
    pub outcome: Outcome,
    /// The status of an HTTP response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// The reason for an error, or an additional argument of the action.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub detail: Cow<'a, str>,
    /// The bytes that were read of the request's body.
    #[serde(skip_serializing_if = "is_zero")]
    pub received_bytes: u64,
    /// The bytes of the response's body that were handed to the connection.
    #[serde(skip_serializing_if = "is_zero")]
    pub sent_bytes: u64,
    /// The time from the request's head to the response's end.
    #[serde(skip_serializing_if = "is_zero")]
    pub duration_us: u64,
    /// The number of identical events that this line represents, if there is more than one.
    #[serde(skip_serializing_if = "is_single")]
    pub count: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn is_single(count: &u64) -> bool {
    *count <= 1
}

fn shorten(text: &mut Cow<'_, str>, bytes_max: usize) {
    if text.len() > bytes_max {
        *text = format!("{}...", &text[..text.floor_char_boundary(bytes_max)]).into();
    }
}

impl<'a> Access<'a> {
    /// A successful login, whose user is still to be filled in.
    pub fn login(service: &'a str, from: IpAddr) -> Self {
        Self {
            service: service.into(),
            from: Some(from.to_canonical()),
            action: "login".into(),
            outcome: Outcome::Ok,
            ..Self::default()
        }
    }

    /// Names the user and the credential.
    pub fn set_login(&mut self, login: &Login) {
        self.user = login.user.name.clone().into();
        self.credential = login.credential().id.clone().into();
        self.subject =
            login.session().map(|it| it.claims.subject.clone().into()).unwrap_or_default();
    }

    /// Appends the line, with its texts cut to their limits.
    pub(super) fn write_to(&mut self, bytes: &mut Vec<u8>) {
        shorten(&mut self.path, PATH_BYTES_MAX);
        for text in [&mut self.user, &mut self.action, &mut self.detail] {
            shorten(text, TEXT_BYTES_MAX);
        }
        serde_json::to_writer(&mut *bytes, self).expect("a line has only texts and numbers");
        bytes.push(b'\n');
    }
}
