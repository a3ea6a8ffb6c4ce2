//! The calls of AWS's Security Token Service with which SDKs get sessions. A role is a user.

use std::collections::BTreeMap;

use http::Method;

use crate::access::SessionPolicy;
use crate::auth::{Verifier, session_token};
use crate::call::Call;
use crate::dates;
use crate::error::{Code, Error, Result, ensure, error};
use crate::host::Exchange;
use crate::request::{Request, parse_pairs};
use crate::response::{Response, xml_bytes};
use crate::xml::Xml;

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";
const ACCOUNT: &str = "000000000000";
const BODY_BYTES_MAX: usize = 48 << 10;
const SECONDS: std::ops::RangeInclusive<u64> = 900..=43_200;
const SECONDS_DEFAULT: u64 = 3_600;
/// The supported parameters. Others, such as `PolicyArns`, are refused, because ignoring them could give a
/// session more permissions than the client intends.
const PARAMETERS: [&str; 9] = [
    "Action",
    "Version",
    "RoleArn",
    "RoleSessionName",
    "DurationSeconds",
    "Policy",
    "WebIdentityToken",
    "ExternalId",
    "ProviderId",
];

/// What a client asks for.
pub struct SessionRequest<'a> {
    /// The user that its role names, or an empty text.
    pub role: &'a str,
    /// Its name for the session.
    pub name: &'a str,
    /// The token of an OpenID issuer, if it has sent one in place of a signature.
    pub web_identity: Option<&'a str>,
    /// How long the session lasts.
    pub seconds: u64,
    /// A valid policy that narrows it.
    pub policy: Option<String>,
}

/// A new session.
#[expect(missing_docs, reason = "the names say it")]
pub struct Session {
    pub user: String,
    pub subject: String,
    pub access_key: String,
    pub secret_key: String,
    pub token: String,
    pub expires_unix_s: u64,
}

/// S3 itself has no `POST /`, and no parameter `Action`.
pub(crate) fn is_call(request: &Request) -> bool {
    let is_form = || {
        request
            .header("content-type")
            .is_some_and(|it| it.starts_with("application/x-www-form-urlencoded"))
    };
    request.bucket.is_empty()
        && request.key.is_empty()
        && (request.parameter("Action").is_some() || request.method == Method::POST && is_form())
}

pub(crate) fn error_to_xml(error: &Error, request_id: &str) -> Vec<u8> {
    Xml::in_namespace(NAMESPACE, "ErrorResponse", |xml| {
        xml.element("Error", |xml| {
            xml.leaf("Type", if error.is_outage() { "Receiver" } else { "Sender" });
            match error.code {
                Code::InvalidAccessKeyId | Code::InvalidToken => {
                    xml.leaf("Code", "InvalidClientTokenId")
                }
                code => xml.leaf("Code", format_args!("{code:?}")),
            }
            xml.leaf("Message", &error.message[..error.message.floor_char_boundary(1_000)]);
        });
        xml.leaf("RequestId", request_id);
    })
}

type Parameters = BTreeMap<String, String>;

fn session_request<'a>(
    parameters: &'a Parameters,
    web_identity: Option<&'a str>,
) -> Result<SessionRequest<'a>> {
    let text = |name| parameters.get(name).map_or("", String::as_str);
    let seconds =
        parameters.get("DurationSeconds").map_or(Some(SECONDS_DEFAULT), |it| it.parse().ok());
    let seconds = seconds.filter(|it| SECONDS.contains(it));
    let seconds = seconds
        .ok_or_else(|| error!(ValidationError, "DurationSeconds must be from 900 to 43200"))?;
    let role = text("RoleArn").split_once(":role/").and_then(|(_, path)| path.rsplit('/').next());
    ensure!(
        role.is_some() || web_identity.is_none(),
        ValidationError,
        "RoleArn must be arn:aws:iam::{ACCOUNT}:role/USER"
    );
    let policy = parameters.get("Policy").map(|it| SessionPolicy::pack(it)).transpose();
    let policy = policy.map_err(|error| Error { code: Code::MalformedPolicyDocument, ..error })?;
    Ok(SessionRequest {
        role: role.unwrap_or_default(),
        name: text("RoleSessionName"),
        web_identity,
        seconds,
        policy,
    })
}

fn write_session(xml: &mut Xml, session: &Session, name: &str) {
    xml.element("Credentials", |xml| {
        xml.leaf("AccessKeyId", &session.access_key);
        xml.leaf("SecretAccessKey", &session.secret_key);
        xml.leaf("SessionToken", &session.token);
        xml.leaf("Expiration", dates::iso(session.expires_unix_s.cast_signed() * 1_000));
    });
    xml.element("AssumedRoleUser", |xml| {
        xml.leaf(
            "Arn",
            format_args!("arn:aws:sts::{ACCOUNT}:assumed-role/{}/{name}", session.user),
        );
        xml.leaf("AssumedRoleId", format_args!("{}:{name}", session.access_key));
    });
}

impl<E: Exchange> Call<'_, E> {
    pub(crate) async fn answer_sts(&mut self) -> Result<Response> {
        let mut body = Vec::new();
        while let Some(bytes) = self.exchange.receive().await? {
            ensure!(
                body.len() + bytes.len() <= BODY_BYTES_MAX,
                ValidationError,
                "The request has over {BODY_BYTES_MAX} bytes"
            );
            body.extend_from_slice(&bytes);
        }
        let form =
            str::from_utf8(&body).map_err(|_| error!(ValidationError, "The form is not UTF-8"))?;
        let parameters = Parameters::from_iter(
            self.request.parameters.iter().cloned().chain(parse_pairs(form)?),
        );
        let named = |it: &&str| parameters.get("Action").is_some_and(|action| action == it);
        self.operation = ["AssumeRole", "AssumeRoleWithWebIdentity", "GetCallerIdentity"]
            .into_iter()
            .find(named)
            .ok_or_else(|| {
                error!(
                    InvalidAction,
                    "The actions are AssumeRole, AssumeRoleWithWebIdentity and GetCallerIdentity"
                )
            })?;
        if let Some(name) = parameters.keys().find(|name| !PARAMETERS.contains(&name.as_str())) {
            return Err(error!(ValidationError, "The parameter {name} is not supported"));
        }
        let web_identity = (self.operation == "AssumeRoleWithWebIdentity")
            .then(|| parameters.get("WebIdentityToken").map_or("", String::as_str));
        if web_identity.is_none() {
            let token = session_token(&self.request);
            let verifier = Verifier {
                keys: &|id| self.exchange.access_key(id, token.as_deref()),
                signing_keys: &self.exchange.settings().signing_keys,
                unix_ms: self.exchange.unix_ms(),
            };
            self.identity = verifier.identify_for_sts(&self.request, &body)?;
        }
        self.exchange.note_request(self.step(None));
        if self.operation == "GetCallerIdentity" {
            return Ok(self.sts_result(|xml| {
                xml.leaf("Arn", format_args!("arn:aws:iam::{ACCOUNT}:user/{}", self.user()));
                xml.leaf("UserId", self.user());
                xml.leaf("Account", ACCOUNT);
            }));
        }
        let request = session_request(&parameters, web_identity)?;
        let name = request.name;
        let session = self.exchange.open_session(request).await?;
        Ok(self.sts_result(|xml| {
            write_session(xml, &session, name);
            xml.optional("SubjectFromWebIdentityToken", web_identity.map(|_| &session.subject));
        }))
    }

    fn sts_result(&self, content: impl FnOnce(&mut Xml)) -> Response {
        let root = format!("{}Response", self.operation);
        let result = format!("{}Result", self.operation);
        xml_bytes(200, Xml::in_namespace(NAMESPACE, &root, |xml| xml.element(&result, content)))
    }
}
