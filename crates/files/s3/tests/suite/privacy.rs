//! What anonymous clients can read, in new buckets and in those whose ACL opens their objects.

use quorate_namespace::objects::{ObjectAnswer, ObjectChange, ObjectQuery};
use quorate_namespace::{Answer, Caller, Change, Edit, Query, QueryKind, RenameMode};

use crate::script::expect;
use crate::server::{Server, edit};

const COMPLETE: &str = "all POST /site/big?uploadId=UPLOAD||<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>9dd4e461268c8034f5c8564e155c67a6</ETag></Part></CompleteMultipartUpload>";

/// Has the bucket `site`, which became public at level 4, with a `page` that follows it and a private `secret`.
fn upgraded() -> Server {
    let mut server = Server::new();
    let settings = [("acl".into(), "public-read".into())].into();
    let create = edit("/site", Change::Object(ObjectChange::CreateBucket { settings }.into()));
    let create = Edit { caller: Caller::superuser("all"), ..create };
    server.names.get_mut().execute(&create.into()).unwrap();
    server.expect(&[
        ("all PUT /site/page||x", 200, ""),
        ("all PUT /site/secret|x-amz-acl: private||x", 200, ""),
        ("all PUT /one/plain||x", 200, ""),
    ]);
    server
}

fn list_of(grants: &[(&str, &str)]) -> String {
    let grant = |(who, what): &(&str, &str)| {
        let grantee = match *who {
            "*" => "<URI>http://acs.amazonaws.com/groups/global/AllUsers</URI>".into(),
            user => format!("<ID>{user}</ID>"),
        };
        format!("<Grant><Grantee>{grantee}</Grantee><Permission>{what}</Permission></Grant>")
    };
    let grants = String::from_iter(grants.iter().map(grant));
    format!(
        "<AccessControlPolicy><Owner><ID>all</ID></Owner><AccessControlList>{grants}</AccessControlList></AccessControlPolicy>"
    )
}

#[test]
fn a_buckets_acl_opens_its_listing_and_not_its_objects() {
    for opening in
        ["all PUT /site|x-amz-acl: public-read", "all PUT /site|x-amz-acl: public-read-write"]
    {
        expect(&[
            (opening, 200, ""),
            ("all PUT /site/plain||x", 200, ""),
            ("all PUT /site/open|x-amz-acl: public-read||x", 200, ""),
            ("all PUT /site/copy|x-amz-copy-source: site/open", 200, ""),
            ("all PUT /site?acl|x-amz-acl: public-read", 200, ""),
            ("all GET /site?acl", 200, "AllUsers"),
            ("- GET /site", 200, "<Key>plain</Key>"),
            ("- GET /site/open", 200, ""),
            ("- GET /site/plain", 403, ""),
            ("- GET /site/copy", 403, ""),
            ("- GET /site/missing", 404, ""),
        ]);
    }
}

#[test]
fn a_bucket_that_was_public_keeps_serving_until_it_is_made_private() {
    upgraded().expect(&[
        ("all PUT /site/new||x", 200, ""),
        ("all PUT /site", 200, ""),
        ("all PUT /site?acl|x-amz-acl: public-read", 200, ""),
        ("- GET /site/page", 200, ""),
        ("- GET /site/new", 200, ""),
        ("all PUT /site?acl|x-amz-acl: private", 200, ""),
        ("all PUT /site?acl|x-amz-acl: public-read", 200, ""),
        ("- GET /site/page", 403, ""),
        ("all PUT /one?acl|x-amz-acl: public-read", 200, ""),
        ("- GET /one/plain", 403, ""),
    ]);
}

#[test]
fn a_setting_lets_the_acl_of_a_new_bucket_open_its_objects() {
    let mut server = expect(&[("all PUT /one/k||x", 200, "")]);
    server.settings.bucket_acl_opens_objects = true;
    server.expect(&[
        ("all PUT /site", 200, ""),
        ("all PUT /site/k||x", 200, ""),
        ("- GET /site/k", 403, ""),
        ("all PUT /site?acl|x-amz-acl: public-read", 200, ""),
        ("- GET /site/k", 200, ""),
        ("all PUT /one|x-amz-acl: private", 200, ""),
        ("all PUT /one?acl|x-amz-acl: public-read", 200, ""),
        ("- GET /one/k", 403, ""),
    ]);
}

#[test]
fn settings_keep_their_encoding() {
    for (opens_objects, expected) in [
        (false, &[("acl", "public-read listing-only")][..]),
        (true, &[("acl", "public-read"), ("acl-opens-objects", "")]),
    ] {
        let mut server = Server::new();
        server.settings.bucket_acl_opens_objects = opens_objects;
        server.expect(&[("all PUT /site|x-amz-acl: public-read", 200, "")]);
        let ask = QueryKind::Object(ObjectQuery::Bucket.into());
        let query = Query { caller: Caller::default(), path: "/site".into(), ask };
        let Ok(Answer::Object(ObjectAnswer::Bucket(bucket))) = server.names.borrow().query(&query)
        else {
            panic!("the bucket is missing")
        };
        let stored =
            bucket.settings.iter().map(|(name, it)| (&**name, str::from_utf8(it).unwrap()));
        assert_eq!(Vec::from_iter(stored), expected);
    }
}

#[test]
fn a_copy_of_a_private_object_stays_private() {
    upgraded().expect(&[
        (
            "all PUT /site/secret|x-amz-copy-source: site/secret|x-amz-metadata-directive: REPLACE",
            200,
            "",
        ),
        ("- GET /site/secret", 403, ""),
        ("all PUT /site/moved|x-amz-copy-source: site/secret", 200, ""),
        ("- GET /site/moved", 403, ""),
        ("all PUT /site/imported|x-amz-copy-source: one/plain", 200, ""),
        ("- GET /site/imported", 403, ""),
        ("all PUT /site/published|x-amz-copy-source: site/secret|x-amz-acl: public-read", 200, ""),
        ("- GET /site/published", 200, ""),
        ("all PUT /site/twin|x-amz-copy-source: site/page", 200, ""),
        ("- GET /site/twin", 200, ""),
    ]);
}

#[test]
fn a_copy_in_parts_of_a_private_object_stays_private() {
    for (source, acl, status) in [
        ("site/secret", "", 403),
        ("one/plain", "", 403),
        ("site/secret", "|x-amz-acl: public-read", 200),
        ("site/page", "", 200),
    ] {
        upgraded().expect(&[
            (&format!("all POST /site/big?uploads{acl}"), 200, ""),
            (
                &format!(
                    "all PUT /site/big?uploadId=UPLOAD&partNumber=1|x-amz-copy-source: {source}"
                ),
                200,
                "",
            ),
            (COMPLETE, 200, ""),
            ("- GET /site/big", status, ""),
        ]);
    }
}

#[test]
fn a_private_object_stays_private_when_it_is_cloned_or_renamed_as_a_file() {
    let mut server = upgraded();
    for (path, change) in [
        ("/site/page", Change::Copy { destination: "/site/twin".into() }),
        ("/site/secret", Change::Copy { destination: "/site/clone".into() }),
        (
            "/site/secret",
            Change::Rename { destination: "/site/moved".into(), mode: RenameMode::Exact },
        ),
    ] {
        server.apply(path, change).unwrap();
    }
    server.expect(&[
        ("- GET /site/twin", 200, ""),
        ("- GET /site/clone", 403, ""),
        ("- GET /site/moved", 403, ""),
    ]);
}

#[test]
fn creating_a_bucket_again_keeps_its_acl() {
    upgraded().expect(&[
        ("all PUT /one|x-amz-acl: public-read", 409, "BucketAlreadyOwnedByYou"),
        ("- GET /one", 403, ""),
        ("all PUT /site|x-amz-acl: private", 409, "BucketAlreadyOwnedByYou"),
        ("all PUT /site|x-amz-acl: public-read", 200, ""),
        ("- GET /site/page", 200, ""),
    ]);
}

#[test]
fn a_list_in_the_body_is_applied_or_refused() {
    let owner = ("all", "FULL_CONTROL");
    let put = |target, grants: &[_]| format!("all PUT {target}?acl||{}", list_of(grants));
    upgraded().expect(&[
        (&put("/one/plain", &[owner, ("*", "READ")]), 200, ""),
        ("- GET /one/plain", 200, ""),
        (&put("/one/plain", &[owner]), 200, ""),
        (&put("/one/plain", &[owner, ("ann", "READ")]), 501, ""),
        (&put("/one/plain", &[owner, ("*", "FULL_CONTROL")]), 501, ""),
        ("- GET /one/plain", 403, ""),
        (&put("/one", &[owner, ("*", "WRITE")]), 501, ""),
        (&put("/one", &[owner, ("*", "READ")]), 200, ""),
        ("- GET /one", 200, ""),
        ("- PUT /one/k||x", 403, ""),
        (&put("/site/page", &[("*", "READ"), owner]), 200, ""),
        (&put("/site", &[owner]), 200, ""),
        ("- GET /site/page", 403, ""),
    ]);
}

#[test]
fn a_key_may_copy_what_anyone_may_read() {
    upgraded().expect(&[
        ("few PUT /one/k|x-amz-copy-source: site/page", 200, ""),
        ("few PUT /one/k|x-amz-copy-source: site/secret", 403, ""),
        (
            "few PUT /one/k|x-amz-copy-source: site/secret|x-amz-copy-source-if-match: guess",
            403,
            "",
        ),
        ("few PUT /one/k|x-amz-copy-source: missing/page", 403, ""),
        ("all PUT /site/tagged|x-amz-tagging: a=b||x", 200, ""),
        ("few PUT /one/k|x-amz-copy-source: site/tagged", 403, "tags"),
        ("few PUT /one/k|x-amz-copy-source: site/tagged|x-amz-tagging-directive: REPLACE", 200, ""),
    ]);
}

#[test]
fn a_new_bucket_refuses_public_acls_until_its_owner_allows_them() {
    let mut server = Server::new();
    server.settings.block_public_acls = true;
    server.expect(&[
        ("all PUT /two", 200, ""),
        ("all GET /two?publicAccessBlock", 200, "<BlockPublicAcls>true<"),
        ("full:two/ PUT /two/k|x-amz-acl: public-read||x", 403, "blocks public ACLs"),
        ("full:two/ PUT /two/k|x-amz-acl: private||x", 200, ""),
        ("full:two/ PUT /two/k?acl|x-amz-acl: public-read", 403, ""),
        ("full:two/ DELETE /two?publicAccessBlock", 403, ""),
        ("full:two DELETE /two?publicAccessBlock", 204, ""),
        ("all PUT /two", 200, ""),
        ("full:two/ PUT /two/k|x-amz-acl: public-read||x", 200, ""),
        ("- GET /two/k", 200, ""),
        ("all PUT /one/k|x-amz-acl: public-read||x", 200, ""),
        ("all PUT /site|x-amz-acl: public-read", 200, ""),
        ("all PUT /site/k|x-amz-acl: public-read||x", 200, ""),
    ]);
}

#[test]
fn a_directory_that_becomes_a_bucket_refuses_public_acls() {
    let mut server = Server::new();
    server.names.get_mut().execute(&quorate_namespace::Command::Protect { unix_ms: 0 }).unwrap();
    let mode = quorate_namespace::RenameMode::Exact;
    let rename = |to: &str| Change::Rename { destination: to.into(), mode };
    server.apply("/made/below", Change::MakeDirectory { mode: 0o755.into() }).unwrap();
    server.apply("/made/below", rename("/moved")).unwrap();
    server.apply("/one", rename("/renamed")).unwrap();
    server.expect(&[
        ("all PUT /made/k|x-amz-acl: public-read||x", 403, ""),
        ("all PUT /moved/k|x-amz-acl: public-read||x", 403, ""),
        ("all PUT /renamed/k|x-amz-acl: public-read||x", 200, ""),
    ]);
}

#[test]
fn the_homes_need_a_grant_that_names_them() {
    let mut server = expect(&[
        ("full:user PUT /user", 200, ""),
        ("full:user/ann/ PUT /user/ann/pay||x", 200, ""),
        ("read:user GET /user/ann/pay", 200, ""),
        ("all GET /user/ann/pay", 403, ""),
        ("read: GET /user", 403, ""),
        ("write: PUT /user/ann/pay||y", 403, ""),
        ("all PUT /one/pay|x-amz-copy-source: user/ann/pay", 403, ""),
        ("all PUT /user?acl|x-amz-acl: public-read", 403, ""),
    ]);
    assert!(!server.send("all GET /").unwrap().contains("<Name>user<"));
}
