//! Tests of what the cluster's grants allow.

use std::sync::Arc;

use quorate_contracts::ServiceInput;
use quorate_etcd::Refusal;
use quorate_etcd::command::AuthChange;
use quorate_etcd::messages::authpb::UserAddOptions;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::alarm_request::AlarmAction;
use quorate_etcd::server::{Context, Request, Rights};

use super::fixture::{Fixture, grant};
use crate::support::put;

const LEASE: i64 = 7 << 32;
const DENIED: Result<(), Refusal> = Err(Refusal::PermissionDenied);

fn user(rights: Rights) -> Context {
    let certified = Some(rights.user.clone());
    Context { certified, rights: Some(Arc::new(rights)), ..Context::default() }
}

fn with_prefixes(prefixes: &[&str]) -> Context {
    let prefixes = Some(prefixes.iter().map(ToString::to_string).collect());
    user(Rights { user: "app".into(), number: 7, prefixes, ..Rights::default() })
}

impl Fixture {
    fn call_as(&mut self, context: &Context, request: Request) -> Result<(), Refusal> {
        self.call_with(context.clone(), request).map(drop)
    }
}

fn leased(keys: &[&str]) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.call(grant(LEASE, 60)).expect("new");
    for key in keys {
        fixture.call(attach(key)).expect("the lease is there");
    }
    fixture
}

fn attach(key: &str) -> Request {
    Request::Put(pb::PutRequest { lease: LEASE, ..put(key, "v") })
}

fn revoke() -> Request {
    Request::LeaseRevoke(pb::LeaseRevokeRequest { id: LEASE })
}

#[test]
fn a_lease_reaches_no_key_outside_of_the_users_prefixes() {
    let time_to_live =
        |keys| Request::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id: LEASE, keys });
    for (prefixes, is_allowed) in [
        (&["/a/", "/b/", "/c/"][..], true),
        (&["/c/1", "/"], true),
        (&["/b/", "/c/"], false),
        (&["/a/", "/c/"], false),
        (&["/a/", "/b/"], false),
        (&["/a/1", "/b/", "/c/"], false),
    ] {
        let mut fixture = leased(&["/a/1", "/a/2", "/b/1", "/c/1"]);
        let app = with_prefixes(prefixes);
        let expected = if is_allowed { Ok(()) } else { DENIED };
        let ttl = fixture.renew(app.clone(), LEASE);
        assert_eq!(ttl, if is_allowed { 60 } else { 0 }, "{prefixes:?}");
        assert_eq!(fixture.call_as(&app, time_to_live(false)), Ok(()), "{prefixes:?}");
        assert_eq!(fixture.call_as(&app, time_to_live(true)), expected, "{prefixes:?}");
        assert_eq!(fixture.call_as(&app, revoke()), expected, "{prefixes:?}");
        assert_eq!(fixture.store.keys(), if is_allowed { 0 } else { 4 }, "{prefixes:?}");
    }
}

#[test]
fn a_server_that_lags_catches_up_before_it_checks_a_leases_keys() {
    let mut fixture = leased(&[]);
    fixture.barriers = Some(Vec::new());
    let call = fixture.ask(with_prefixes(&["/a/"]), revoke());
    fixture.call(attach("/b/leader")).expect("the lease is there");
    let id = fixture.barriers.take().expect("it was set")[0];
    fixture.step(ServiceInput::ReadReady { id });
    assert_eq!(fixture.answer(call), Some(Err(Refusal::PermissionDenied)));
}

#[test]
fn only_an_admin_can_lock_others_out_and_is_never_locked_out() {
    let app = user(Rights { user: "app".into(), ..Rights::default() });
    let admin = user(Rights { user: "admin".into(), is_admin: true, ..Rights::default() });
    let alarm = |action: AlarmAction| {
        let alarm = pb::AlarmType::Corrupt.into();
        Request::Alarm(pb::AlarmRequest { action: action.into(), member_id: 1, alarm })
    };
    let write = || Request::Put(put("k", "v"));
    let mut fixture = Fixture::new();
    assert_eq!(fixture.call_as(&app, alarm(AlarmAction::Activate)), DENIED);
    assert_eq!(fixture.call_as(&admin, alarm(AlarmAction::Activate)), Ok(()));
    assert_eq!(fixture.call_as(&app, alarm(AlarmAction::Deactivate)), Ok(()));

    let root = String::from("root");
    let options = Some(UserAddOptions { no_password: true });
    for change in [
        AuthChange::UserAdd(pb::AuthUserAddRequest {
            name: root.clone(),
            options,
            ..Default::default()
        }),
        AuthChange::RoleAdd(pb::AuthRoleAddRequest { name: root.clone() }),
        AuthChange::UserGrantRole(pb::AuthUserGrantRoleRequest { user: root.clone(), role: root }),
        AuthChange::Enable(Default::default()),
    ] {
        assert_eq!(fixture.call_as(&app, Request::AuthChange(change.clone())), DENIED);
        assert_eq!(fixture.call_as(&admin, Request::AuthChange(change)), Ok(()));
    }
    assert_eq!(fixture.call_as(&app, write()), DENIED, "etcd's roles apply in addition");
    assert_eq!(fixture.call_as(&admin, write()), Ok(()));
    let disable = Request::AuthChange(AuthChange::Disable(Default::default()));
    assert_eq!(fixture.call_as(&admin, disable), Ok(()));
    assert_eq!(fixture.call_as(&app, write()), Ok(()));
}
