//! The blocking requests of a node that joins or renews. It sends a secret only to a server whose
//! certificate is from a CA that the token vouches for.

use std::io::{self, Read};
use std::net::{IpAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::admin::{Call, ErrorReply};
use quorate_http1::{Client, Server, Tls, head};
use quorate_manager::enrolment::join_statement;
use quorate_runtime::tls::provider;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::EnrolError::{Denied, Refused, Unavailable};
use super::{
    Applicant, EnrolError, JoinRequest, RenewRequest, Renewed, Replaces, Token, Welcome, api,
};
use crate::authority::NodeKey;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout is long because a join may have to remove a member first.
const TIMEOUT: Duration = Duration::from_secs(40);
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// Asks the voter at `address` to admit this node. `describe` gets this host's address on the route
/// to that voter.
pub fn join(
    address: &str,
    token: &Token,
    key: &NodeKey,
    replaces: Replaces,
    describe: impl FnOnce(IpAddr) -> Applicant,
) -> Result<(Applicant, Welcome), EnrolError> {
    let builder = || {
        let builder = ClientConfig::builder_with_provider(provider());
        builder.with_safe_default_protocol_versions().map_err(io::Error::other)
    };
    let unverified = builder()?.dangerous().with_custom_certificate_verifier(Arc::new(Unverified));
    let stream = dial(address)?;
    let call = api::AUTHORITY.query(&format!("token={}", token.id()));
    let applicant = describe(stream.local_addr()?.ip());
    let offer = ask(stream, address, unverified.with_no_client_auth().into(), call)?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(token.vouches_for(&offer.ca, &offer.proof.unwrap_or_default()));
    if roots.is_empty() {
        return Err(Denied(
            "the server does not have the authority that the token names, so the secret was not sent"
                .into(),
        ));
    }
    let signature = key.sign(&join_statement(&applicant))?;
    let secret = token.secret.clone();
    let body = json!(JoinRequest { secret, applicant: applicant.clone(), replaces, signature });
    let verified = builder()?.with_root_certificates(roots).with_no_client_auth().into();
    Ok((
        applicant,
        ask(dial(address)?, address, verified, api::JOIN.body(body.to_string().into()))?,
    ))
}

pub(super) fn renew(
    address: &str,
    tls: Arc<ClientConfig>,
    request: &RenewRequest,
) -> Result<Renewed, EnrolError> {
    ask(dial(address)?, address, tls, api::RENEW.body(json!(request).to_string().into()))
}

fn server(address: &str) -> Server {
    Server::new(address, CONNECT_TIMEOUT, TIMEOUT)
}

fn dial(address: &str) -> Result<TcpStream, EnrolError> {
    server(address).connect().map_err(unavailable)
}

fn ask<T: DeserializeOwned>(
    stream: TcpStream,
    address: &str,
    tls: Arc<ClientConfig>,
    call: Call<T>,
) -> Result<T, EnrolError> {
    let server = Server { tls: Some(Tls { config: tls, name: None }), ..server(address) };
    let exchange = || {
        // The port accepts any IP address as the host, but only the names that it knows.
        let head = head(call.request.route.method, &call.request.target, None)
            .header("host", stream.peer_addr()?.to_string())
            .header("connection", "close");
        let answer = Client::over(stream, server).send(head, &call.request.body)?;
        let mut text = Vec::new();
        let status = answer.status;
        answer.take(ANSWER_BYTES_MAX).read_to_end(&mut text).map(|_| (status, text))
    };
    let (status, text) = exchange().map_err(unavailable)?;
    if status == 200 {
        return serde_json::from_slice(&text).map_err(unavailable);
    }
    let reply = serde_json::from_slice::<ErrorReply>(&text);
    let cause = reply.map_or_else(|_| format!("HTTP status {status}"), |it| it.error);
    Err(match status {
        401 | 403 => Denied(cause),
        400..500 => Refused(cause),
        _ => Unavailable(cause),
    })
}

fn unavailable(error: impl ToString) -> EnrolError {
    Unavailable(error.to_string())
}

/// Accepts any server. Only the public CAs are fetched this way, and the token then checks them.
#[derive(Debug)]
struct Unverified;

impl ServerCertVerifier for Unverified {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
