//! Tests of users, passwords and tokens.

use quorate_etcd::Refusal;
use quorate_etcd::command::{AuthChange, Caller};
use quorate_etcd::messages::authpb::UserAddOptions;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{
    ClientReply, ClientRequest, Context, NewToken, Request, Response, StreamId, Token,
};

use super::fixture::{Fixture, grant, prefix};
use crate::support::{compaction, put};

/// A readable stand-in for the driver's password hash.
fn hash(password: &str) -> String {
    format!("hashed {password}")
}

impl Fixture {
    fn do_arithmetic(&mut self) {
        for reply in std::mem::take(&mut self.replies) {
            match reply {
                ClientReply::HashPassword { call, password } => {
                    let hash = hash(&password);
                    self.submit(ClientRequest::PasswordHashed { call, hash });
                }
                ClientReply::CheckPassword { call, password, hash: known, caller } => {
                    let right = hash(&password) == known;
                    let secret =
                        std::array::from_fn(|at| *caller.user.as_bytes().get(at).unwrap_or(&7));
                    let token =
                        if right { Ok(NewToken::Secret(secret)) } else { Err(Refusal::AuthFailed) };
                    self.submit(ClientRequest::PasswordChecked { call, token });
                }
                other => self.replies.push(other),
            }
        }
    }

    fn with_token(&mut self, token: Option<&str>, request: Request) -> Result<Response, Refusal> {
        self.as_known_by(token.map(|token| Token::Secret(token.to_string())), request)
    }

    fn as_known_by(&mut self, token: Option<Token>, request: Request) -> Result<Response, Refusal> {
        let call = self.ask(Context { token, ..Default::default() }, request);
        self.do_arithmetic();
        self.answer(call).expect("it is answered")
    }

    fn authenticate(&mut self, name: &str, password: &str) -> Result<String, Refusal> {
        let name = name.to_string();
        let password = password.to_string();
        match self
            .with_token(None, Request::Authenticate(pb::AuthenticateRequest { name, password }))?
        {
            Response::Authenticate(reply) => Ok(reply.token),
            other => panic!("{other:?}"),
        }
    }
}

fn add(name: &str, password: &str) -> Request {
    let name = name.to_string();
    let password = password.to_string();
    let user = pb::AuthUserAddRequest { name, password, ..Default::default() };
    Request::AuthChange(AuthChange::UserAdd(user))
}

fn change_password(name: &str, password: &str) -> Request {
    let name = name.to_string();
    let password = password.to_string();
    let user = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
    Request::AuthChange(AuthChange::UserChangePassword(user))
}

fn delete(name: &str) -> Request {
    Request::AuthChange(AuthChange::UserDelete(pb::AuthUserDeleteRequest { name: name.into() }))
}

/// Returns a server with authentication enabled. Root's password is `secret`, and bob has no permissions.
fn guarded() -> Fixture {
    guard(Fixture::new())
}

fn guard(mut fixture: Fixture) -> Fixture {
    assert_eq!(fixture.authenticate("root", "secret"), Err(Refusal::AuthNotEnabled));
    let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    let grant = Request::AuthChange(AuthChange::UserGrantRole(grant));
    let enable = Request::AuthChange(AuthChange::Enable(pb::AuthEnableRequest {}));
    for request in [add("root", "secret"), add("bob", "bob's"), grant, enable] {
        fixture.with_token(None, request).expect("nobody is asked yet");
    }
    fixture
}

/// Creates lease 5 with key `a` as root, and returns root's and bob's tokens.
fn leased_by_root(fixture: &mut Fixture) -> (String, String) {
    let root = fixture.authenticate("root", "secret").expect("that is the password");
    let bob = fixture.authenticate("bob", "bob's").expect("that is the password");
    fixture.with_token(Some(&root), grant(5, 60)).expect("root may");
    let leased = pb::PutRequest { lease: 5, ..put("a", "1") };
    fixture.with_token(Some(&root), Request::Put(leased)).expect("root may");
    (root, bob)
}

#[test]
fn a_correct_password_yields_a_token_that_expires() {
    let mut fixture = guarded();
    assert_eq!(fixture.with_token(None, Request::Put(put("a", "1"))), Err(Refusal::UserEmpty));
    assert_eq!(
        fixture.with_token(Some("guessed"), Request::Put(put("a", "1"))),
        Err(Refusal::InvalidAuthToken)
    );
    assert_eq!(fixture.authenticate("root", "wrong"), Err(Refusal::AuthFailed));
    assert_eq!(fixture.authenticate("nobody", "secret"), Err(Refusal::AuthFailed));
    let token = fixture.authenticate("root", "secret").expect("that is the password");
    fixture.with_token(Some(&token), Request::Put(put("a", "1"))).expect("root may");
    fixture.pass(std::time::Duration::from_secs(301));
    assert_eq!(
        fixture.with_token(Some(&token), Request::Put(put("a", "2"))),
        Err(Refusal::InvalidAuthToken)
    );
}

/// KV-8: as in etcd, a token survives changes to other users and to roles. It is revoked when its
/// own user is deleted or gets a new password.
#[test]
fn changing_a_user_invalidates_only_that_users_tokens() {
    let mut fixture = guarded();
    let root = fixture.authenticate("root", "secret").expect("that is the password");
    let bob = fixture.authenticate("bob", "bob's").expect("that is the password");
    let is_known =
        |fixture: &mut Fixture, token| fixture.with_token(Some(token), Request::Known).is_ok();
    fixture.with_token(Some(&root), add("eve", "x")).expect("root may");
    assert!(is_known(&mut fixture, &root) && is_known(&mut fixture, &bob));
    fixture.with_token(Some(&root), change_password("bob", "new")).expect("root may");
    assert!(is_known(&mut fixture, &root) && !is_known(&mut fixture, &bob));
    let bob = fixture.authenticate("bob", "new").expect("that is the password");
    fixture.with_token(Some(&root), delete("bob")).expect("root may");
    assert!(is_known(&mut fixture, &root) && !is_known(&mut fixture, &bob));
}

/// No token is issued if the user's password changes while the old one is being verified.
#[test]
fn a_password_changed_during_authentication_is_checked_again() {
    let mut fixture = guarded();
    let root = fixture.authenticate("root", "secret").expect("that is the password");
    let name = "bob".to_string();
    let password = "bob's".to_string();
    let request = Request::Authenticate(pb::AuthenticateRequest { name, password });
    let call = fixture.ask(Context::default(), request);
    let asked = std::mem::take(&mut fixture.replies);
    fixture.with_token(Some(&root), change_password("bob", "new")).expect("root may");
    fixture.replies.extend(asked);
    fixture.do_arithmetic(); // the old password matches the old hash
    fixture.do_arithmetic();
    assert_eq!(fixture.answer(call), Some(Err(Refusal::AuthFailed)));
}

/// KV-8: a signed token carries an auth revision. Key access requires the current revision, but administrative calls do
/// not.
#[test]
fn a_signed_token_with_an_old_auth_revision_cannot_write_keys() {
    let mut fixture = guarded();
    let auth_revision = fixture.store.auth().revision();
    let root = Some(Token::Signed(Caller { user: "root".into(), auth_revision }));
    fixture.as_known_by(root.clone(), Request::Put(put("a", "1"))).expect("root may");
    fixture.as_known_by(root.clone(), add("eve", "x")).expect("root may");
    fixture.as_known_by(root.clone(), add("adam", "x")).expect("root may, still");
    let old = fixture.as_known_by(root, Request::Put(put("a", "2")));
    assert_eq!(old, Err(Refusal::AuthOldRevision));
}

/// KV-8: concurrent administrative changes do not conflict.
#[test]
fn concurrent_role_changes_both_succeed() {
    let mut fixture = guarded();
    let root = fixture.authenticate("root", "secret").expect("that is the password");
    fixture.lost = Some(Vec::new());
    let calls = ["reader", "writer"].map(|name| {
        let role = AuthChange::RoleAdd(pb::AuthRoleAddRequest { name: name.into() });
        let token = Some(Token::Secret(root.clone()));
        fixture.ask(Context { token, ..Default::default() }, Request::AuthChange(role))
    });
    let proposed = fixture.lost.take().expect("they are kept");
    proposed.iter().for_each(|proposal| fixture.commit(proposal));
    assert!(calls.iter().all(|call| matches!(fixture.answer(*call), Some(Ok(_)))));
}

/// KV-9: the server ignores a hash that the client supplies. It also ignores the password of a user
/// that is created with `no_password`.
#[test]
fn client_supplied_password_hashes_are_ignored() {
    let mut fixture = Fixture::new();
    for (name, no_password) in [("ann", false), ("certified", true)] {
        let user = pb::AuthUserAddRequest {
            name: name.into(),
            password: "right".into(),
            hashed_password: hash("wrong"),
            options: Some(UserAddOptions { no_password }),
        };
        let user = Request::AuthChange(AuthChange::UserAdd(user));
        fixture.with_token(None, user).expect("nobody is asked yet");
    }
    let mut fixture = guard(fixture);
    assert_eq!(fixture.authenticate("ann", "wrong"), Err(Refusal::AuthFailed));
    fixture.authenticate("ann", "right").expect("that is the password");
    for password in ["right", "wrong", ""] {
        assert_eq!(fixture.authenticate("certified", password), Err(Refusal::NoPasswordUser));
    }
}

/// KV-9: calls are rejected if the client's certificate names a user that does not exist.
#[test]
fn a_certificate_for_an_unknown_user_is_refused() {
    let mut fixture = guarded();
    let certified = Context { certified: Some("stranger".to_string()), ..Default::default() };
    for (request, refusal) in [
        (Request::Admin, Refusal::UserNotFound),
        (Request::Put(put("a", "1")), Refusal::PermissionDenied),
    ] {
        assert_eq!(fixture.call_with(certified.clone(), request), Err(refusal));
    }
}

/// KV-8: as in etcd 3.6 and later, calls require authentication, and some require root.
#[test]
fn each_request_type_requires_the_right_permission() {
    let mut fixture = guarded();
    let (root, bob) = leased_by_root(&mut fixture);
    let keys = |keys| Request::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id: 5, keys });
    let empty = Err(Refusal::UserEmpty);
    let denied = Err(Refusal::PermissionDenied);
    for (request, nobodys, bobs) in [
        (Request::Known, empty, Ok(())),
        (grant(6, 60), empty, Ok(())),
        (Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 6 }), empty, Ok(())),
        (Request::Alarm(pb::AlarmRequest::default()), empty, Ok(())),
        (keys(false), empty, Ok(())),
        (keys(true), empty, denied),
        (Request::LeaseLeases(pb::LeaseLeasesRequest {}), empty, denied),
        (Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 5 }), empty, denied),
        (Request::Compact(compaction(2)), empty, denied),
        (Request::Admin, empty, denied),
        (Request::AuthChange(AuthChange::Enable(pb::AuthEnableRequest {})), empty, denied),
    ] {
        let name = format!("{request:?}");
        assert_eq!(fixture.with_token(None, request.clone()).map(drop), nobodys, "{name}");
        assert_eq!(fixture.with_token(Some(&bob), request.clone()).map(drop), bobs, "{name}");
        if bobs.is_err() {
            fixture.with_token(Some(&root), request).expect(&name);
        }
    }
}

/// KV-8: renewing a lease requires write access to its keys.
#[test]
fn keep_alive_requires_write_permission_on_the_leased_keys() {
    let mut fixture = guarded();
    let (root, bob) = leased_by_root(&mut fixture);
    let stream = StreamId(5);
    for (token, refused) in [
        (None, Some(Refusal::UserEmpty)),
        (Some(bob), Some(Refusal::PermissionDenied)),
        (Some(root), None),
    ] {
        fixture.replies.clear();
        let context = Context { token: token.map(Token::Secret), ..Default::default() };
        fixture.keep_alive(stream.0, context, 5);
        match refused {
            Some(refusal) => assert_eq!(fixture.replies, [ClientReply::End { stream, refusal }]),
            None => assert!(matches!(fixture.replies[..], [ClientReply::KeepAlive { .. }])),
        }
    }
}

/// The server can raise the space alarm even when authentication is enabled and only root may raise
/// alarms.
#[test]
fn the_no_space_alarm_is_raised_with_auth_enabled() {
    let mut fixture = guard(Fixture::with(|config| config.limits.quota_bytes = 2_000_000));
    let root = fixture.authenticate("root", "secret").expect("that is the password");
    let large = put("a", &"x".repeat(1 << 20));
    fixture.with_token(Some(&root), Request::Put(large.clone())).expect("there is space");
    let full = fixture.with_token(Some(&root), Request::Put(large));
    assert_eq!(full, Err(Refusal::NoSpace));
    assert_eq!(fixture.store.alarms().count(), 1);
}

/// KV-8, KV-9: a watch with an invalid token gets the error text that Go's client expects. As in etcd, an invalid
/// revision is reported first.
#[test]
fn a_watch_with_an_invalid_token_is_canceled_with_the_grpc_status_text() {
    let mut fixture = guarded();
    let token = Some(Token::Secret("forgotten".to_string()));
    fixture.open_watches(1, Context { token, ..Default::default() });
    fixture.watch(1, prefix("a"));
    let responses = fixture.take_responses(1).remove(0);
    assert!(responses.created && responses.canceled);
    let text = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
    assert_eq!(responses.cancel_reason, text);
    fixture.watch(1, pb::WatchCreateRequest { start_revision: -1, ..prefix("a") });
    assert_eq!(fixture.take_responses(1).remove(0).cancel_reason, Refusal::Compacted.text());
}
