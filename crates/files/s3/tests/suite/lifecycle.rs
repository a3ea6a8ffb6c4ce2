//! Which lifecycle rules are accepted, and which ones delete nothing.

use futures_util::FutureExt;
use quorate_namespace::Change;
use quorate_namespace::objects::ObjectChange;
use quorate_s3::{Paused, Result, pause_all, pause_rules_for};

use crate::script::expect;
use crate::server::Server;

const EXPIRE: &str = "<Expiration><Days>1</Days></Expiration>";
const TAG: &str = "<Tag><Key>a</Key><Value>b</Value></Tag>";
const MINIMUM: &str = "x-amz-transition-default-minimum-object-size";

/// Enabled rules, whose IDs count from 1.
fn configuration(rules: &[&str]) -> String {
    let rule = |(id, it)| format!("<Rule><ID>{id}</ID><Status>Enabled</Status>{it}</Rule>");
    let rules = String::from_iter((1..).zip(rules).map(rule));
    format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>")
        .replace("EXPIRE", EXPIRE)
        .replace("TAG", TAG)
}

fn put(rules: &[&str]) -> String {
    format!("all PUT /one?lifecycle||{}", configuration(rules))
}

impl Server {
    fn with_objects() -> Self {
        expect(&[("all PUT /one/logs/a||x", 200, ""), ("all PUT /one/tmp/a||x", 200, "")])
    }

    fn change(&mut self, change: ObjectChange) {
        self.apply("/one", Change::Object(change.into())).unwrap();
    }

    fn expire_a_week_later(&mut self) -> Result<()> {
        self.unix_ms += 7 * 86_400_000;
        quorate_s3::expire(self).now_or_never().unwrap()
    }
}

#[test]
fn rules_that_amazon_refuses_are_refused() {
    for (rule, code) in [
        ("EXPIRE", "MalformedXML"),
        ("<Prefix>tmp/</Prefix><Filter/>EXPIRE", "MalformedXML"),
        ("<Filter>tmp/</Filter>EXPIRE", "MalformedXML"),
        ("<Filter><prefix>tmp/</prefix></Filter>EXPIRE", "MalformedXML"),
        ("<Filter><Prefix><Value>tmp/</Value></Prefix></Filter>EXPIRE", "MalformedXML"),
        ("<Filter><Prefix>tmp/</Prefix></Filter><Filter><Prefix/></Filter>EXPIRE", "MalformedXML"),
        ("<Filter><Prefix>tmp/</Prefix>TAG</Filter>EXPIRE", "MalformedXML"),
        ("<Filter><Prefix>tmp/</Prefix><And><Prefix/>TAG</And></Filter>EXPIRE", "MalformedXML"),
        ("<Filter><And/></Filter>EXPIRE", "MalformedXML"),
        ("<Filter><And><And>TAG</And></And></Filter>EXPIRE", "MalformedXML"),
        ("<Filter><And><Prefix/><Prefix>tmp/</Prefix></And></Filter>EXPIRE", "MalformedXML"),
        ("<Filter><And>TAGTAG</And></Filter>EXPIRE", "InvalidTag"),
        (
            "<Filter><And><ObjectSizeGreaterThan>5</ObjectSizeGreaterThan><ObjectSizeLessThan>5</ObjectSizeLessThan></And></Filter>EXPIRE",
            "InvalidRequest",
        ),
        ("<Status>Disabled</Status><Filter/>EXPIRE", "MalformedXML"),
        ("<Filter/>", "InvalidRequest"),
        ("<Filter/><Expiration/>", "MalformedXML"),
        ("<Filter/><Expiration><Days>90</Days></Expiration>EXPIRE", "MalformedXML"),
        ("<Filter/><Expiration><Days>-1</Days></Expiration>", "InvalidArgument"),
        (
            "<Filter/><Expiration><Days>1</Days><Date>2030-01-01T00:00:00Z</Date></Expiration>",
            "MalformedXML",
        ),
        (
            "<Filter/><Expiration><Days>1</Days><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>",
            "MalformedXML",
        ),
        (
            "<Filter>TAG</Filter><Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>",
            "InvalidRequest",
        ),
        ("<Filter/><NoncurrentVersionExpiration/>", "MalformedXML"),
        ("<Filter/><AbortIncompleteMultipartUpload/>", "MalformedXML"),
    ] {
        expect(&[(&put(&[rule]), 400, code), ("all GET /one?lifecycle", 404, "")]);
    }
}

#[test]
fn valid_rules_are_accepted() {
    let rules = [
        "<Filter/>EXPIRE",
        "<Prefix/>EXPIRE",
        "<Filter>\n  <Prefix>tmp/</Prefix>\n</Filter>EXPIRE",
        "<Filter>TAG</Filter><Expiration><Date>2030-01-01T00:00:00Z</Date></Expiration>",
        "<Filter><And><Prefix/>TAG<ObjectSizeGreaterThan>0</ObjectSizeGreaterThan></And></Filter>EXPIRE",
        "<Filter/><Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>",
        "<Filter/><NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays></NoncurrentVersionExpiration>",
    ];
    let shown = expect(&[(&put(&rules), 200, "")]).send("all GET /one?lifecycle").unwrap();
    assert_eq!(shown.matches("Enabled").count(), rules.len());
}

#[test]
fn the_minimum_size_is_echoed() {
    let rules = configuration(&["<Filter/>EXPIRE"]);
    let put = |size| format!("all PUT /one?lifecycle|{MINIMUM}: {size}||{rules}");
    expect(&[
        (&put("varies_by_storage_class"), 200, "size: varies_by_storage_class"),
        ("all GET /one?lifecycle", 200, "size: varies_by_storage_class"),
        ("all GET /one?lifecycle", 200, "</Rule></LifecycleConfiguration>"),
        (&put("none"), 400, ""),
        (&put("all_storage_classes_128K"), 200, ""),
        ("all GET /one?lifecycle", 200, "size: all_storage_classes_128K"),
    ]);
}

#[test]
fn a_stored_minimum_size_is_shown_as_a_header_and_stops_no_rule() {
    const STORED: &str = "<LifecycleConfiguration><Rule><ID>1</ID><Status>Enabled</Status><Prefix>tmp/</Prefix><Expiration><Days>1</Days></Expiration></Rule><TransitionDefaultMinimumObjectSize>varies_by_storage_class</TransitionDefaultMinimumObjectSize></LifecycleConfiguration>";
    let mut server = Server::with_objects();
    server.change(ObjectChange::Configure { name: "lifecycle".into(), value: Some(STORED.into()) });
    server.expire_a_week_later().unwrap();
    server.expect(&[
        ("all GET /one?lifecycle", 200, "size: varies_by_storage_class"),
        ("all GET /one/tmp/a", 404, ""),
    ]);
}

#[test]
fn a_stored_rule_that_is_invalid_deletes_nothing_and_is_reported() {
    let mut server = Server::with_objects();
    let value = Some(configuration(&["EXPIRE", "<Prefix>tmp/</Prefix>EXPIRE"]).into());
    server.change(ObjectChange::Configure { name: "lifecycle".into(), value });
    let report = server.expire_a_week_later().unwrap_err().message;
    assert!(report.starts_with("bucket one: the lifecycle rule \"1\" is not applied"), "{report}");
    server.expect(&[
        ("all GET /one/logs/a", 200, ""),
        ("all GET /one/tmp/a", 404, ""),
        ("all GET /one?lifecycle", 200, "<ID>1</ID><Status>Disabled</Status>"),
        ("all GET /one?lifecycle", 200, "<ID>2</ID><Status>Enabled</Status>"),
    ]);
}

#[test]
fn restored_rules_delete_nothing_until_they_are_resumed() {
    let mut server = Server::with_objects();
    server.expect(&[(&put(&["<Filter/>EXPIRE"]), 200, "")]);
    let paused = Paused { path: "/one".into(), rules: vec!["1".into()] };
    assert_eq!(pause_all(server.names.get_mut()), [paused]);
    server.expire_a_week_later().unwrap();
    let shown = server.send("all GET /one?lifecycle").unwrap();
    let rules = &shown[shown.find("<Rule>").unwrap()..].replace("Disabled", "Enabled");
    server.expect(&[
        ("all GET /one/tmp/a", 200, ""),
        (&format!("all PUT /one?lifecycle||<LifecycleConfiguration>{rules}"), 200, ""),
    ]);
    server.expire_a_week_later().unwrap();
    server.expect(&[("all GET /one/tmp/a", 404, "")]);
}

#[test]
fn a_restore_into_a_bucket_pauses_only_the_rules_that_reach_its_path() {
    let mut server = Server::with_objects();
    let abort = "<Filter/><AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    server.expect(&[(
        &put(&["<Prefix>logs/</Prefix>EXPIRE", "<Prefix>tmp/</Prefix>EXPIRE", abort]),
        200,
        "",
    )]);
    let pause = |server: &Server, path| pause_rules_for(&server.names.borrow(), path);
    for (path, rules) in
        [("/one/logs", "1"), ("/one/tmp/~s3~10;-30", "2"), ("/one/other", ""), ("/two/tmp", "")]
    {
        assert_eq!(pause(&server, path).map(|it| it.1.rules.concat()).unwrap_or_default(), rules);
    }
    let (change, _) = pause(&server, "/one/logs/a").unwrap();
    server.change(change);
    server.expire_a_week_later().unwrap();
    server.expect(&[("all GET /one/logs/a", 200, ""), ("all GET /one/tmp/a", 404, "")]);
}

#[test]
fn a_malformed_setting_is_an_error() {
    let mut server = Server::with_objects();
    for name in ["lifecycle", "acl"] {
        server.change(ObjectChange::Configure { name: name.into(), value: Some("?".into()) });
    }
    assert!(server.expire_a_week_later().unwrap_err().message.contains("malformed: lifecycle"));
    server.expect(&[
        ("all GET /one?acl", 409, "malformed: acl"),
        ("- GET /one/tmp/a", 403, ""),
        ("all GET /one/tmp/a", 200, ""),
    ]);
}
