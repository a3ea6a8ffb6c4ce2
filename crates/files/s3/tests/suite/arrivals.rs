//! Lifecycle rules count an object's age from its arrival, also if it comes as a file.

use futures_util::FutureExt;
use quorate_namespace::{Change, Command, Edit, RenameMode};

use crate::script::expect;
use crate::server::{Server, edit};

const DAY_MS: i64 = 86_400_000;
const RULES: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Prefix>in/</Prefix><Expiration><Days>30</Days></Expiration></Rule></LifecycleConfiguration>";
const TRASH: Change = Change::Delete { recursive: true, keep_ms: 1_000 };

fn rename(to: &str) -> Change {
    Change::Rename { destination: to.into(), mode: RenameMode::Into }
}

fn undelete(to: &str) -> Change {
    Change::Undelete { id: None, destination: Some(to.into()) }
}

fn backdate() -> Change {
    Change::SetTimes { modified_ms: Some(1), accessed_ms: None }
}

impl Server {
    /// `one` expires its keys below `in/`. Its object `in/d/new` is new, and all others are 40 days old.
    fn with_old_files() -> Self {
        let mut server = expect(&[
            ("all PUT /two", 200, ""),
            ("all PUT /two/in/d/a||x", 200, ""),
            ("all PUT /two/in/d/b||x", 200, ""),
            ("all PUT /two/in/d/c||x", 200, ""),
            ("all PUT /one/out/a||x", 200, ""),
            (&format!("all PUT /one?lifecycle||{RULES}"), 200, ""),
        ]);
        server.unix_ms += 40 * DAY_MS;
        server.expect(&[("all PUT /one/in/d/new||x", 200, "")]);
        server
    }

    fn protect(&mut self) {
        self.names.get_mut().execute(&Command::Protect { unix_ms: self.unix_ms }).unwrap();
    }

    fn edit_now(&self, path: &str, change: Change) -> Edit {
        Edit { unix_ms: self.unix_ms, ..edit(path, change) }
    }

    fn apply_now(&mut self, path: &str, change: Change) {
        let command = self.edit_now(path, change).into();
        self.names.get_mut().execute(&command).unwrap();
    }

    fn expire_after(&mut self, days: i64) {
        self.unix_ms += days * DAY_MS;
        quorate_s3::expire(self).now_or_never().unwrap().unwrap();
    }
}

#[test]
fn an_old_file_lives_for_the_rules_days_after_its_arrival() {
    for (edits, key) in [
        (vec![("/two/in/d/a", rename("/one/in"))], "in/a"),
        (vec![("/one/out/a", rename("/one/in"))], "in/a"),
        (vec![("/two/in", rename("/one/in/moved"))], "in/moved/d/a"),
        (vec![("/two/in", rename("/one/in/moved"))], "in/moved/d/c"),
        (vec![("/one/in/d/new", backdate())], "in/d/new"),
        (vec![("/one/in/d/new", backdate()), ("/one/in/d/new", backdate())], "in/d/new"),
        (vec![("/two/in/d/a", TRASH), ("/two/in/d/a", undelete("/one/in/a"))], "in/a"),
        (vec![("/two/in", TRASH), ("/two/in", undelete("/one/in/back"))], "in/back/d/b"),
    ] {
        let mut server = Server::with_old_files();
        server.protect();
        edits.into_iter().for_each(|(path, change)| server.apply_now(path, change));
        let get = format!("all GET /one/{key}");
        server.expire_after(30);
        server.expect(&[(&get, 200, "expiry-date=Sat, 27 Mar 2027 00:00:00 GMT")]);
        server.expire_after(1);
        server.expect(&[(&get, 404, "")]);
    }
}

#[test]
fn a_directory_that_becomes_a_bucket_has_new_objects_with_their_old_times() {
    let mut server = Server::with_old_files();
    server.protect();
    server.apply_now("/two", rename("/three"));
    server.expect(&[(&format!("all PUT /three?lifecycle||{RULES}"), 200, "")]);
    server.expire_after(30);
    server.expect(&[("all GET /three/in/d/a", 200, "last-modified: Fri, 15 Jan 2027")]);
    server.expire_after(1);
    server.expect(&[("all GET /three/in/d/a", 404, "")]);
}

#[test]
fn before_level_15_an_old_file_cannot_come_under_a_rule() {
    for (path, change, is_allowed) in [
        ("/two/in/d/a", rename("/one/in"), false),
        ("/two/in/d/a", rename("/one/out/b"), true),
        ("/two/in", rename("/one/in/moved"), false),
        ("/two/in", rename("/one/out"), true),
        ("/one/out", rename("/one/in"), false),
        ("/one/in/d", rename("/one/in/e"), true),
        ("/one/in/d/new", rename("/one/in"), true),
        ("/one", rename("/three"), true),
        ("/one/in/d/new", backdate(), false),
        ("/one/in/d", backdate(), true),
        ("/one/out/a", backdate(), true),
        ("/two/in/d/a", undelete("/one/in/a"), false),
        ("/two/in/d/a", undelete("/one/out/b"), true),
        ("/two/in", undelete("/one/in/back"), false),
        ("/two/in", undelete("/two/in"), true),
    ] {
        let mut server = Server::with_old_files();
        if matches!(change, Change::Undelete { .. }) {
            server.apply_now(path, TRASH);
        }
        let edit = server.edit_now(path, change);
        let checked = quorate_s3::check_arrival(&server, &edit).now_or_never().unwrap();
        assert_eq!(checked.is_ok(), is_allowed, "{edit:?}");
    }
}
