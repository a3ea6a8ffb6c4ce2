//! Finds the instance that a connection's first request chooses. The instance checks the login again.
//!
//! | cluster | login | instance |
//! | --- | --- | --- |
//! | with users | `USER.INSTANCE` and the token | that one |
//! | | the token, with or without `USER` | `default`, or else the only one that the user may use |
//! | without users | `INSTANCE` or `default`, and the instance's password | that one; `default` is refused if several have the password |
//! | | `ACL_USER.INSTANCE` | that one |
//! | | any other, or none | `default`, which refuses a password that is not its own |

use quorate_chain::Instances;
use quorate_redis::{DEFAULT_INSTANCE, FirstRequest, LOADER, Port, split_login};
use quorate_roster::MalformedRecord;
use quorate_runtime::cluster::users::{Login, User, digest};

use crate::CHAIN;
use crate::instances::{Stored, grant_name};

const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

/// What happens to a connection after its first request.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Choice {
    Instance(String),
    /// The request gets this error. With users, a later one may still log in.
    Refuse(String),
    /// Like `Refuse`, where the cause is that this user lacks this grant.
    Forbid {
        user: String,
        grant: String,
    },
}

impl Choice {
    fn default_instance() -> Self {
        Self::Instance(DEFAULT_INSTANCE.into())
    }

    /// The reply, unless the request goes to an instance.
    pub(super) fn error(&self) -> Option<&str> {
        match self {
            Self::Instance(_) => None,
            Self::Refuse(error) => Some(error),
            Self::Forbid { .. } => Some(WRONG_PASSWORD),
        }
    }
}

/// Finds the user of a password.
type LogIn<'a> = &'a dyn Fn(&str) -> Option<Login>;

/// Chooses the instance for a request. `users` is `Some` if the cluster has users.
pub(super) fn choose(
    request: &FirstRequest,
    port: Port,
    instances: &Instances,
    users: Option<LogIn<'_>>,
) -> Choice {
    let (choice, is_loader) = match request {
        FirstRequest::Login { name, password } => {
            let choice = match users.map(|log_in| log_in(&String::from_utf8_lossy(password))) {
                Some(Some(login)) => for_user(&login.user, name),
                Some(None) => Choice::default_instance(),
                None => for_password(name, password, instances),
            };
            (choice, split_login(name).is_some_and(|(user, _)| user == LOADER.as_bytes()))
        }
        FirstRequest::Other if users.is_some() && port == Port::Data => {
            return Choice::Refuse("NOAUTH Authentication required.".into());
        }
        _ => (Choice::default_instance(), false),
    };
    let Choice::Instance(chosen) = &choice else { return choice };
    let is_default = chosen == DEFAULT_INSTANCE;
    match stored(instances, chosen) {
        Err(malformed) => Choice::Refuse(format!("ERR {malformed}")),
        Ok(None) if !is_default => {
            Choice::Refuse(format!("ERR there is no Redis instance '{chosen}'"))
        }
        // Sentinel clients of `default` also ask for the other instances.
        Ok(_) if is_default && port == Port::Sentinel => choice,
        Ok(Some(stored)) if stored.is_loading && !is_loader => {
            Choice::Refuse(format!("LOADING the instance '{chosen}' is being imported or restored"))
        }
        Ok(_) => choice,
    }
}

fn stored(instances: &Instances, name: &str) -> Result<Option<Stored>, MalformedRecord> {
    instances.get(name)?.map(|instance| Stored::of(name, instance)).transpose()
}

fn for_user(user: &User, name: &[u8]) -> Choice {
    let named = split_login(name).map(|(_, instance)| instance.escape_ascii().to_string());
    let Some(chosen) = named.or_else(|| user.implied_instance(CHAIN.name).map(Into::into)) else {
        let first = user.grants.iter().find_map(|it| it.instance_of(CHAIN.name));
        return first.map_or_else(Choice::default_instance, |first| {
            let user = &user.name;
            Choice::Refuse(format!("ERR name the instance in the login, as in '{user}.{first}'"))
        });
    };
    let grant = grant_name(&chosen);
    match user.may_enter(&grant) {
        true => Choice::Instance(chosen),
        false => Choice::Forbid { user: user.name.clone(), grant },
    }
}

/// Only digests are compared, so the timing reveals no password.
fn for_password(name: &[u8], password: &[u8], instances: &Instances) -> Choice {
    let named = String::from_utf8_lossy(split_login(name).map_or(name, |(_, named)| named));
    if let Err(malformed) = stored(instances, &named) {
        return Choice::Refuse(format!("ERR {malformed}"));
    }
    let sent = digest(password);
    let mut chosen = instances.current().filter(|(instance_name, instance)| {
        let has_password = || {
            let stored = Stored::of(instance_name, instance).ok();
            stored.and_then(|it| it.password).is_some_and(|it| digest(it.as_bytes()) == sent)
        };
        match split_login(name) {
            Some((_, named)) => named == instance_name.as_bytes(),
            None => [instance_name.as_bytes(), b"default"].contains(&name) && has_password(),
        }
    });
    match (chosen.next(), chosen.next()) {
        (Some((name, _)), None) => Choice::Instance(name.clone()),
        (Some(_), Some(_)) => Choice::Refuse(
            "ERR several instances have this password; give the instance's name as the user".into(),
        ),
        (None, _) => Choice::default_instance(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_chain::Instance;
    use quorate_runtime::cluster::users::{Credential, Users};

    use super::*;

    fn instances() -> Instances {
        let mut instances = Instances::default();
        for (name, is_loading) in [("shop", false), ("cache", false), ("new", true)] {
            let stored =
                Stored { password: Some(format!("{name}-pw")), is_loading, ..Stored::default() };
            let settings = serde_json::json!(stored).to_string();
            instances.live.insert(name.into(), Instance { settings, ..Instance::default() });
        }
        let settings = r#"{"password":["odd-pw"]}"#.into();
        instances.live.insert("odd".into(), Instance { settings, ..Instance::default() });
        instances.set_aside("garbled");
        instances
    }

    /// The chosen instance, or the first word of the error.
    fn outcome(login: &str, users: Option<&Users>) -> String {
        let request = match login.split_once(' ') {
            Some((name, password)) => {
                FirstRequest::Login { name: name.into(), password: password.into() }
            }
            None => FirstRequest::Other,
        };
        let log_in = |token: &str| users?.by_token(token);
        match choose(&request, Port::Data, &instances(), users.map(|_| &log_in as LogIn<'_>)) {
            Choice::Instance(name) => name,
            refusal => refusal.error().and_then(|it| it.split(' ').next()).unwrap().into(),
        }
    }

    #[test]
    fn a_user_reaches_only_granted_instances() {
        let user = |(name, grants): (&str, &str)| User {
            name: name.into(),
            number: 0,
            grants: grants.split(' ').map(Into::into).collect(),
            credentials: vec![Credential {
                token_sha256: digest(name.as_bytes()),
                ..Default::default()
            }],
            ..User::default()
        };
        let users = [
            ("one", "redis@shop:a* redis@shop:b*"),
            ("two", "redis@shop redis@cache"),
            ("both", "redis:x* redis@shop"),
            ("late", "redis@gone"),
            ("reader", "read:redis@shop"),
            ("root", "admin"),
        ];
        let users = Users::from_iter(users.map(user));
        for (login, expected) in [
            ("default one", "shop"),
            ("one.shop one", "shop"),
            ("one.cache one", "WRONGPASS"),
            ("one.default one", "WRONGPASS"),
            ("one.gone one", "WRONGPASS"),
            ("default two", "ERR"),
            ("two.cache two", "cache"),
            ("both both", "default"),
            ("both.shop both", "shop"),
            ("default late", "ERR"),
            ("default reader", "shop"),
            ("reader.cache reader", "WRONGPASS"),
            ("root root", "default"),
            ("root.odd root", "ERR"),
            ("root.new root", "LOADING"),
            ("quorate.new root", "new"),
            ("quorate.new one", "WRONGPASS"),
            ("shop shop-pw", "default"),
            ("PING", "NOAUTH"),
        ] {
            assert_eq!(outcome(login, Some(&users)), expected, "{login}");
        }
    }

    #[test]
    fn without_users_the_password_chooses() {
        for (login, expected) in [
            ("shop shop-pw", "shop"),
            ("default cache-pw", "cache"),
            ("ann.shop any", "shop"),
            ("shop cache-pw", "default"),
            ("ann.gone any", "default"),
            ("ann.odd any", "ERR"),
            ("odd odd-pw", "ERR"),
            ("ann.garbled any", "ERR"),
            ("new new-pw", "LOADING"),
            ("PING", "default"),
        ] {
            assert_eq!(outcome(login, None), expected, "{login}");
        }
    }
}
