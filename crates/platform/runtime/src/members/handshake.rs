//! The handshake between members. It verifies the identity of the peer's data directory, and checks
//! that the peer knows the cluster's secret.
//!
//! ```text
//! dialled ◀── hello ─── dials        "QRTM" | version 4 | cluster 8 | node 8 | incarnation 8 | to node 8
//! only with a secret (version 2):
//!         ◀── nonce 32 ──
//!         ─── nonce 32 | proof 32 ──▶
//!         ◀── proof 32 ──
//! proof    HMAC-SHA-256(secret, who proves 1 | hello | nonce of the dialler | nonce of the dialled)
//! ```
//!
//! A member that joined a running cluster sets a flag in the version field. Any incarnation of such
//! a member is accepted, because Raft can tell its incarnations apart. Raft identifies founding
//! members only by id, so the handshake accepts only their first incarnation.
//!
//! `quorate migrate` raises the level without checking the other members, so a forgotten member may still run
//! an earlier release. A migrated node therefore sets a second flag, which all those releases refuse. In
//! turn, it accepts a control connection without that flag only if a *greeting* follows: a keepalive that
//! those releases never send, and that 0.2.0 ignores.
//!
//! On a worker's link and on a group's connection, the dialler waits for one more byte: 0, or the reason for a rejection.
//!
//! The secret only authenticates the handshake. Encryption and protection against tampering require TLS.

use std::time::Duration;
use std::{fmt, io};

use bytes::BytesMut;
use quorate_contracts::{Incarnation, NodeId, WireReader};
use quorate_storage::Identity;
use ring::hmac;
use thiserror::Error;

use super::rejection::Rejection;
use super::{Certified, KEEPALIVE_GROUP, KnownMembers, Lane, with_frame};
use crate::disk::DataDir;
use crate::net::Channel;

const MAGIC: &[u8; 4] = b"QRTM";
/// The protocol versions for a handshake without a shared secret and with one.
const PLAIN: u32 = 1;
const WITH_SECRET: u32 = 2;
/// A flag in the version field that is set if the connecting node joined a running cluster.
const JOINED: u32 = 1 << 16;
/// A flag in the version field that is set if the connecting node has been migrated.
const MIGRATED: u32 = 1 << 17;
/// The offset of the lane number, which is stored in the most significant byte of the version
/// field.
const LANE_AT: usize = 4;
const HELLO_BYTES: usize = 40;
const NONCE_BYTES: usize = 32;
const PROOF_BYTES: usize = 32;

type Hello = [u8; HELLO_BYTES];
type Nonce = [u8; NONCE_BYTES];

/// The identity that a member presents in the handshake.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalMember {
    pub(crate) identity: Identity,
    /// Whether the member joined a running cluster.
    pub(crate) joined: bool,
    /// Whether `quorate migrate` has raised its level.
    pub(crate) migrated: bool,
    pub(crate) lane: Lane,
}

/// The members' shared secret.
#[derive(Clone)]
pub struct Secret(hmac::Key, Vec<u8>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a secret")
    }
}

/// Identifies which side is proving that it knows the secret. This value is included in the signed
/// data to prevent reflection attacks.
#[derive(Clone, Copy)]
enum Prover {
    Dials = 1,
    Dialled = 2,
}

impl Secret {
    /// Makes a key of the secret's bytes.
    pub fn new(secret: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret), secret.to_vec())
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.1
    }

    fn transcript(prover: Prover, hello: &Hello, dials: &Nonce, dialled: &Nonce) -> Vec<u8> {
        [&[prover as u8][..], hello, dials, dialled].concat()
    }

    fn prove(&self, prover: Prover, hello: &Hello, dials: &Nonce, dialled: &Nonce) -> Vec<u8> {
        hmac::sign(&self.0, &Self::transcript(prover, hello, dials, dialled)).as_ref().to_vec()
    }

    fn is_proven(
        &self,
        proof: &[u8; PROOF_BYTES],
        prover: Prover,
        hello: &Hello,
        nonces: (&Nonce, &Nonce),
    ) -> bool {
        let transcript = Self::transcript(prover, hello, nonces.0, nonces.1);
        hmac::verify(&self.0, &transcript, proof).is_ok()
    }
}

/// Why a member's connection is closed.
#[derive(Debug, Error)]
pub(super) enum Refused {
    #[error("it did not complete the handshake: {0}")]
    HandshakeIo(io::Error),
    #[error("TLS failed: {0}")]
    Tls(io::Error),
    #[error("it does not speak our protocol")]
    Stranger,
    #[error("it speaks version {0} of the protocol; this build speaks {PLAIN} and {WITH_SECRET}")]
    Version(u32),
    #[error("it has no `member_secret_file`, and this member has one")]
    NoSecret,
    #[error("it has a `member_secret_file`, and this member has none")]
    UnknownSecret,
    #[error("its `member_secret_file` is a different one")]
    WrongSecret,
    #[error("it belongs to another cluster ({0:x})")]
    OtherCluster(u64),
    #[error("it is {0}, which is not another member, or it meant to reach a different node")]
    NotAMember(NodeId),
    #[error(
        "{0} has come back with an empty or foreign data directory ({1}); it must be removed, added again, and started with `join = true`"
    )]
    NewIncarnation(NodeId, Incarnation),
    #[error("{0} runs an earlier release; stop it, install this build, and run `quorate migrate`")]
    EarlierRelease(NodeId),
    #[error("its certificate is revoked, or is not that of {0}")]
    Revoked(NodeId),
    #[error("its message is damaged: {0}")]
    Malformed(&'static str),
    #[error("it sent nothing for {} ms", .0.as_millis())]
    IdleTimeout(Duration),
    #[error("cannot write peers.json: {0}")]
    Io(io::Error),
}

/// Runs the handshake on an outgoing connection.
pub(super) async fn send_hello(
    channel: &Channel,
    own: LocalMember,
    to: NodeId,
    secret: Option<&Secret>,
) -> io::Result<()> {
    let hello = hello(own, to, secret.is_some());
    channel.write_all(&hello).await?;
    if let Some(secret) = secret {
        prove_secret(channel, &hello, secret).await?;
    }
    if own.lane == Lane::CONTROL && !own.migrated {
        channel.write_all(&greeting()).await?;
    }
    Ok(())
}

async fn prove_secret(channel: &Channel, hello: &Hello, secret: &Secret) -> io::Result<()> {
    let nonce = nonce()?;
    channel.write_all(&nonce).await?;
    let mut theirs = [0; NONCE_BYTES];
    let mut proof = [0; PROOF_BYTES];
    channel.read_exact(&mut theirs).await?;
    channel.read_exact(&mut proof).await?;
    if !secret.is_proven(&proof, Prover::Dialled, hello, (&nonce, &theirs)) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, Refused::WrongSecret.to_string()));
    }
    channel.write_all(&secret.prove(Prover::Dials, hello, &nonce, &theirs)).await
}

/// Runs the handshake on an incoming connection, and returns the member's id.
pub(super) async fn receive_hello(
    channel: &Channel,
    data_dir: &DataDir,
    members: &KnownMembers,
    secret: Option<&Secret>,
    certified: Option<&Certified>,
) -> Result<(NodeId, Lane), Refused> {
    let mut hello = [0; HELLO_BYTES];
    channel.read_exact(&mut hello).await.map_err(Refused::HandshakeIo)?;
    let (version, flags) = version(&hello)?;
    match (version, secret) {
        (PLAIN, None) => {}
        (PLAIN, Some(_)) => return Err(Refused::NoSecret),
        (WITH_SECRET, None) => return Err(Refused::UnknownSecret),
        (WITH_SECRET, Some(secret)) => exchange_proofs(channel, &hello, secret).await?,
        (other, _) => return Err(Refused::Version(other)),
    }
    let from = NodeId(WireReader::from_slice(&hello[16..]).u64().unwrap_or_default());
    let checked = certified
        .map_or(Ok(()), |it| it.admit(from, channel))
        .and_then(|()| check_identity(&hello, flags & JOINED != 0, data_dir, members))
        .map(|member| (member, Lane(hello[LANE_AT])));
    let rejection = match checked {
        Err(Refused::OtherCluster(_)) => Rejection::OtherCluster,
        Err(Refused::NewIncarnation(..)) => Rejection::OtherDirectory,
        Err(Refused::Revoked(_)) => Rejection::Revoked,
        Ok((_, Lane::LINK | Lane::GROUP)) => {
            channel.write_all(&[0]).await.map_err(Refused::HandshakeIo)?;
            return checked;
        }
        Ok((member, Lane::CONTROL)) if data_dir.is_migrated() && flags & MIGRATED == 0 => {
            require_greeting(channel, member).await?;
            return checked;
        }
        _ => return checked,
    };
    let _ = channel.write_all(&[rejection as u8]).await; // the dialler may have closed already
    checked
}

fn greeting() -> Vec<u8> {
    with_frame(KEEPALIVE_GROUP, |out| out.raw(MAGIC), <[u8]>::to_vec)
}

async fn require_greeting(channel: &Channel, member: NodeId) -> Result<(), Refused> {
    let expected = greeting();
    let mut found = vec![0; expected.len()];
    channel.read_exact(&mut found).await.map_err(Refused::HandshakeIo)?;
    if found == expected { Ok(()) } else { Err(Refused::EarlierRelease(member)) }
}

async fn exchange_proofs(channel: &Channel, hello: &Hello, secret: &Secret) -> Result<(), Refused> {
    let mut theirs = [0; NONCE_BYTES];
    channel.read_exact(&mut theirs).await.map_err(Refused::HandshakeIo)?;
    let own = nonce().map_err(Refused::Io)?;
    let answer = [&own[..], &secret.prove(Prover::Dialled, hello, &theirs, &own)].concat();
    channel.write_all(&answer).await.map_err(Refused::HandshakeIo)?;
    let mut proof = [0; PROOF_BYTES];
    // A read error here indicates a wrong secret, because a peer with a different secret rejects
    // our proof and closes the connection.
    channel.read_exact(&mut proof).await.map_err(|_| Refused::WrongSecret)?;
    if secret.is_proven(&proof, Prover::Dials, hello, (&theirs, &own)) {
        Ok(())
    } else {
        Err(Refused::WrongSecret)
    }
}

fn nonce() -> io::Result<Nonce> {
    let mut nonce = [0; NONCE_BYTES];
    getrandom::fill(&mut nonce).map_err(io::Error::other)?;
    Ok(nonce)
}

fn hello(own: LocalMember, to: NodeId, with_secret: bool) -> Hello {
    let LocalMember { identity, joined, migrated, lane } = own;
    let version = if with_secret { WITH_SECRET } else { PLAIN };
    let version = if joined { version | JOINED } else { version };
    let version = if migrated { version | MIGRATED } else { version };
    let mut out = BytesMut::with_capacity(HELLO_BYTES);
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&version.to_be_bytes());
    for word in [identity.cluster.0, identity.node.0, identity.incarnation.0, to.0] {
        out.extend_from_slice(&word.to_be_bytes());
    }
    let mut hello = [0; HELLO_BYTES];
    hello.copy_from_slice(&out);
    hello[LANE_AT] = lane.0;
    hello
}

/// Returns the protocol version and the flags.
fn version(hello: &Hello) -> Result<(u32, u32), Refused> {
    if &hello[..4] != MAGIC {
        return Err(Refused::Stranger);
    }
    let word = u32::from_be_bytes([0, hello[5], hello[6], hello[7]]);
    let flags = word & (JOINED | MIGRATED);
    Ok((word & !flags, flags))
}

fn check_identity(
    hello: &Hello,
    joined: bool,
    data_dir: &DataDir,
    members: &KnownMembers,
) -> Result<NodeId, Refused> {
    let mut input = WireReader::from_slice(&hello[8..]);
    let mut word = || input.u64().unwrap_or_default();
    let cluster = word();
    let from = NodeId(word());
    let incarnation = Incarnation(word());
    let to = NodeId(word());
    let own = data_dir.identity();
    if cluster != own.cluster.0 {
        return Err(Refused::OtherCluster(cluster));
    }
    if to != own.node || from == own.node {
        return Err(Refused::NotAMember(from));
    }
    // A new worker is not known yet, so accept its link. It can only register until the placement table lists
    // it.
    let lane = Lane(hello[LANE_AT]);
    let is_for_members = matches!(lane, Lane::CONTROL | Lane::GROUP);
    match lane {
        Lane::LINK | Lane::INTRODUCTION => return Ok(from),
        _ if !is_for_members && members.is_worker(from, incarnation) => return Ok(from),
        _ if !members.contains(from) => {
            members.record_applicant(from);
            return Err(Refused::NotAMember(from));
        }
        _ => {}
    }
    if joined {
        members.record_directory(from, incarnation);
        return Ok(from);
    }
    match data_dir.knows_peer(from, incarnation) {
        Ok(true) => Ok(from),
        Ok(false) => Err(Refused::NewIncarnation(from, incarnation)),
        Err(error) => Err(Refused::Io(error)),
    }
}

#[cfg(test)]
mod tests {

    use quorate_contracts::ClusterId;

    use super::*;
    use crate::net::channel::tests::both;

    /// A member's temporary data directory.
    struct Own {
        data_dir: DataDir,
        _scratch: tempfile::TempDir,
    }

    impl Own {
        fn new() -> Self {
            let scratch = tempfile::tempdir().unwrap();
            DataDir::format(scratch.path(), ClusterId(7), NodeId(1)).unwrap();
            let data_dir = DataDir::open(scratch.path(), NodeId(1)).unwrap();
            Self { data_dir, _scratch: scratch }
        }

        /// Runs a handshake. Returns the result on the accepting side, and whether the connecting
        /// side succeeded.
        fn meets(
            &self,
            identity: Identity,
            theirs: Option<&str>,
            own: Option<&str>,
        ) -> (Result<NodeId, String>, bool) {
            self.meets_one(
                LocalMember { identity, joined: false, migrated: false, lane: Lane::CONTROL },
                theirs,
                own,
            )
        }

        fn meets_one(
            &self,
            other: LocalMember,
            theirs: Option<&str>,
            own: Option<&str>,
        ) -> (Result<NodeId, String>, bool) {
            let secret = |text: &str| Secret::new(text.as_bytes());
            let theirs = theirs.map(secret);
            let own = own.map(secret);
            let (heard, transcript) = both(
                async |stream| {
                    let channel = Channel::plain(stream);
                    let known = KnownMembers::default();
                    known.allow([NodeId(1), NodeId(2)]);
                    receive_hello(&channel, &self.data_dir, &known, own.as_ref(), None)
                        .await
                        .map(|(member, _)| member)
                },
                async |stream| {
                    send_hello(&Channel::plain(stream), other, NodeId(1), theirs.as_ref()).await
                },
            );
            (heard.map_err(|refused| refused.to_string()), transcript.is_ok())
        }
    }

    fn member() -> Identity {
        Identity { cluster: ClusterId(7), node: NodeId(2), incarnation: Incarnation(20) }
    }

    /// RPC-8: if a secret is configured, both sides must prove that they know it.
    #[test]
    fn the_handshake_requires_matching_secrets() {
        let own = Own::new();
        assert_eq!(own.meets(member(), None, None).0, Ok(NodeId(2)));
        assert_eq!(own.meets(member(), Some("alike"), Some("alike")), (Ok(NodeId(2)), true));
        for (theirs, ours, reason) in [
            (None, Some("alike"), "this member has one"),
            (Some("alike"), None, "this member has none"),
            (Some("other"), Some("alike"), "is a different one"),
        ] {
            let (heard, _) = own.meets(member(), theirs, ours);
            assert!(heard.as_ref().is_err_and(|refused| refused.contains(reason)), "{heard:?}");
        }
        assert!(!own.meets(member(), Some("other"), Some("alike")).1, "the dialler is not fooled");
    }

    /// RPC-8: identities are checked even without a secret.
    #[test]
    fn a_wrong_cluster_node_id_or_incarnation_is_refused() {
        let own = Own::new();
        assert_eq!(own.meets(member(), None, None).0, Ok(NodeId(2)));
        for (identity, reason) in [
            (Identity { cluster: ClusterId(8), ..member() }, "another cluster (8)"),
            (Identity { node: NodeId(3), ..member() }, "n3, which is not another member"),
            (Identity { node: NodeId(1), ..member() }, "n1, which is not another member"),
            (Identity { incarnation: Incarnation(21), ..member() }, "n2 has come back"),
        ] {
            let (heard, _) = own.meets(identity, None, None);
            assert!(heard.as_ref().is_err_and(|refused| refused.contains(reason)), "{heard:?}");
        }
    }

    /// RPC-8, RAFT-22: a node that joined a running cluster may reuse the id of an earlier member.
    /// Raft decides whether that node's vote counts.
    #[test]
    fn a_joined_node_may_reuse_a_former_members_id() {
        let own = Own::new();
        assert_eq!(own.meets(member(), None, None).0, Ok(NodeId(2)));
        let identity = Identity { incarnation: Incarnation(21), ..member() };
        assert!(own.meets(identity, None, None).0.is_err());
        let joined = LocalMember { identity, joined: true, migrated: false, lane: Lane::CONTROL };
        assert_eq!(own.meets_one(joined, None, None).0, Ok(NodeId(2)));
        assert_eq!(own.meets(member(), None, None).0, Ok(NodeId(2)), "nor is the first forgotten");
    }

    /// The releases up to 0.2.0 know the flag `JOINED`, and refuse any version but 1 and 2.
    #[test]
    fn earlier_releases_refuse_only_the_hello_of_a_migrated_node() {
        for bits in 0..8 {
            let [joined, migrated, with_secret] = [1, 2, 4].map(|bit| bits & bit != 0);
            let own = LocalMember { identity: member(), joined, migrated, lane: Lane::LINK };
            let hello = hello(own, NodeId(1), with_secret);
            let version = u32::from_be_bytes([0, hello[5], hello[6], hello[7]]) & !(1 << 16);
            assert_eq!(matches!(version, 1 | 2), !migrated, "{own:?}");
        }
    }

    #[test]
    fn a_migrated_node_accepts_every_member_of_this_build_and_none_of_an_earlier_release() {
        let directory = tempfile::tempdir().unwrap();
        let open = || DataDir::open(directory.path(), NodeId(1)).unwrap();
        DataDir::format(directory.path(), ClusterId(7), NodeId(1)).unwrap();
        std::fs::write(directory.path().join("level"), "13\n").unwrap();
        open().migrate().unwrap();
        let data_dir = open();
        let hear = async |stream| {
            let known = KnownMembers::default();
            known.allow([NodeId(1), NodeId(2)]);
            receive_hello(&Channel::plain(stream), &data_dir, &known, None, None).await
        };
        let other = |migrated| LocalMember {
            identity: member(),
            joined: true,
            migrated,
            lane: Lane::CONTROL,
        };
        for migrated in [false, true] {
            let (heard, _) = both(hear, async |stream| {
                send_hello(&Channel::plain(stream), other(migrated), NodeId(1), None).await
            });
            assert_eq!(heard.unwrap().0, NodeId(2));
        }
        let keepalive = with_frame(KEEPALIVE_GROUP, |_| {}, <[u8]>::to_vec);
        let earlier = [&hello(other(false), NodeId(1), false)[..], &keepalive, &keepalive].concat();
        let (heard, _) =
            both(hear, async |stream| Channel::plain(stream).write_all(&earlier).await);
        assert!(matches!(heard, Err(Refused::EarlierRelease(NodeId(2)))), "{heard:?}");
    }

    /// A proof cannot be replayed by the other side or in another handshake.
    #[test]
    fn a_proof_cannot_be_replayed() {
        let secret = Secret::new(b"a secret of sixteen bytes");
        let hello = [1; HELLO_BYTES];
        let dials = [2; NONCE_BYTES];
        let dialled = [3; NONCE_BYTES];
        let proof = secret.prove(Prover::Dials, &hello, &dials, &dialled);
        let proof: [u8; PROOF_BYTES] = proof.try_into().unwrap();
        let good = |prover, nonces| secret.is_proven(&proof, prover, &hello, nonces);
        assert!(good(Prover::Dials, (&dials, &dialled)));
        assert!(!good(Prover::Dialled, (&dials, &dialled)));
        assert!(!good(Prover::Dials, (&dials, &dials)));
    }
}
