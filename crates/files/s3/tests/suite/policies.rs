//! Narrow grants, policies and the block on public access. A key such as `read:one/a` has that grant.

use quorate_contracts::Random;
use quorate_namespace::Change;
use quorate_namespace::objects::ObjectChange;
use quorate_s3::PolicyCache;

use crate::script::expect;
use crate::server::Server;

/// A request that stores statements of the form `EFFECT PRINCIPAL ACTION RESOURCE [CONDITION]`.
pub(crate) fn policy(statements: &[&str]) -> String {
    let statement = |text: &&str| {
        let words = Vec::from_iter(text.splitn(5, ' '));
        let condition = words.get(4).map(|it| format!(r#","Condition":{it}"#)).unwrap_or_default();
        let [effect, principal, action, resource] = words[..4] else { unreachable!() };
        format!(
            r#"{{"Effect":"{effect}","Principal":{{"AWS":["{principal}"]}},"Action":"s3:{action}","Resource":"arn:aws:s3:::{resource}"{condition}}}"#
        )
    };
    let statements = Vec::from_iter(statements.iter().map(statement)).join(",");
    format!(r#"all PUT /one?policy||{{"Version":"2012-10-17","Statement":[{statements}]}}"#)
}

pub(crate) fn block(switch: &str) -> String {
    format!(
        "all PUT /one?publicAccessBlock||<PublicAccessBlockConfiguration><{switch}>true</{switch}></PublicAccessBlockConfiguration>"
    )
}

fn with_objects() -> Server {
    expect(&[
        ("all PUT /one/in/a|x-amz-tagging: open=yes||x", 200, ""),
        ("all PUT /one/out/a||x", 200, ""),
    ])
}

#[test]
fn each_kind_of_grant_allows_only_its_requests() {
    let keys = [
        "full:one",
        "full:one/in/",
        "read:one",
        "read:one/in/",
        "write:one",
        "write:one/in/",
        "read:",
        "full:two",
    ];
    for (request, expected) in [
        ("HEAD /one", "yyyyyyy-"),
        ("GET /one/in/a", "yyyy--y-"),
        ("GET /one/out/a", "y-y---y-"),
        ("GET /one/in/missing", "yyyy--y-"),
        ("GET /one?prefix=in/a", "yyyy--y-"),
        ("GET /one?versions&prefix=in/", "yyyy--y-"),
        ("GET /one?prefix=in", "y-y---y-"),
        ("GET /one?uploads", "y-y---y-"),
        ("PUT /one/in/b||x", "yy--yy--"),
        ("PUT /one/inner||x", "y---y---"),
        ("PUT /one/in/b|x-amz-acl: public-read||x", "yy------"),
        ("POST /one/in/b?uploads", "yy--yy--"),
        ("PUT /one/in/b|x-amz-copy-source: one/in/a", "yy------"),
        ("PUT /one/in/b|x-amz-copy-source: one/out/a", "y-------"),
        ("DELETE /one/in/a", "yy------"),
        ("POST /one?delete||<Delete><Object><Key>out/a</Key></Object></Delete>", "y-------"),
        ("PUT /one/in/a?tagging||<Tagging><TagSet/></Tagging>", "yy------"),
        ("GET /one?acl", "y-y---y-"),
        ("PUT /one?acl|x-amz-acl: public-read", "y-------"),
        ("DELETE /one?policy", "y-------"),
        ("DELETE /one", "y-------"),
    ] {
        let is_allowed = |key| {
            !with_objects().send(&format!("{key} {request}")).unwrap().contains("AccessDenied")
        };
        assert_eq!(
            String::from_iter(keys.map(|key| if is_allowed(key) { 'y' } else { '-' })),
            expected,
            "{request}"
        );
    }
}

#[test]
fn a_denial_wins_and_otherwise_any_permission_suffices() {
    let mut server = with_objects();
    server.expect(&[
        (&policy(&["Allow * GetObject one/in/*", "Allow arn:aws:iam:::user/few PutObject one/*", "Deny * Delete* one/in/*"]), 204, ""),
        ("- GET /one/in/a", 200, ""),
        ("- GET /one/in/missing", 403, ""),
        ("- GET /one/out/a", 403, ""),
        ("- GET /one", 403, ""),
        ("- PUT /one/k||x", 403, ""),
        ("all DELETE /one/in/a", 403, "statement 3 of the bucket's policy denies s3:DeleteObject"),
        ("all POST /one?delete||<Delete><Object><Key>in/a</Key></Object><Object><Key>out/a</Key></Object></Delete>", 200, "</Error><Deleted>"),
        ("all GET /one?policyStatus", 200, "<IsPublic>true"),
        (&policy(&["Deny * * one", "Deny * * one/*"]), 204, ""),
        ("few DELETE /one?policy", 403, ""),
        ("all PUT /one/k||x", 403, ""),
        ("all PUT /one/k|x-amz-copy-source: one/in/a", 403, ""),
        ("all GET /one?policy", 200, "Deny"),
        ("all DELETE /one?policy", 204, ""),
        ("few GET /one/in/a", 200, ""),
    ]);
    assert_eq!(
        server.refusals.borrow()[0],
        "DeleteObject one/in/a: statement 3 of the bucket's policy denies s3:DeleteObject"
    );
}

#[test]
fn a_node_with_a_stale_policy_obeys_the_stored_one() {
    for request in [
        "few PUT /one/in/a||x",
        "few DELETE /one/in/a",
        "few GET /one?list-type=2",
        "few GET /one/in/a",
        "few HEAD /one",
    ] {
        let mut server = with_objects();
        server.expect(&[(&policy(&["Deny few * one", "Deny few * one/*"]), 204, "")]);
        server.settings.policies = PolicyCache::default();
        server.expect(&[(request, 403, ""), (&policy(&["Deny few PutBucketAcl one"]), 204, "")]);
        let stale = server.settings.policies.clone();
        server.expect(&[("all HEAD /one", 200, "")]);
        server.settings.policies = stale;
        assert!(server.send(request).unwrap().starts_with('2'), "{request}");
    }
}

#[test]
fn conditions_hold_as_in_amazons_policies() {
    for (action, condition, allowed, refused) in [
        (
            "ListBucket one",
            r#"{"StringLike":{"s3:prefix":"in/*"}}"#,
            "GET /one?prefix=in/",
            "GET /one",
        ),
        (
            "ListBucket one",
            r#"{"NumericLessThanEquals":{"s3:max-keys":10}}"#,
            "GET /one?max-keys=10",
            "GET /one?max-keys=11",
        ),
        (
            "GetObject one/*",
            r#"{"StringEquals":{"s3:ExistingObjectTag/open":"yes"}}"#,
            "GET /one/in/a",
            "GET /one/out/a",
        ),
        (
            "DeleteObject one/*",
            r#"{"Null":{"s3:ExistingObjectTag/open":true}}"#,
            "DELETE /one/out/a",
            "DELETE /one/in/a",
        ),
        (
            "GetObject one/*",
            r#"{"StringLikeIfExists":{"aws:Referer":"https://a/*"}}"#,
            "GET /one/in/a",
            "GET /one/in/a|referer: b",
        ),
        (
            "PutObject one/*",
            r#"{"StringNotEquals":{"s3:RequestObjectTag/a":["b","c"]}}"#,
            "PUT /one/k||x",
            "PUT /one/k|x-amz-tagging: a=c||x",
        ),
        (
            "* one/*",
            r#"{"StringNotLike":{"s3:x-amz-copy-source":"one/out/*"}}"#,
            "PUT /one/k|x-amz-copy-source: one/in/a",
            "PUT /one/k|x-amz-copy-source: /one/%6fut/a",
        ),
    ] {
        let mut server = with_objects();
        server.expect(&[
            (&policy(&[&format!("Allow * {action} {condition}")]), 204, ""),
            (&format!("- {refused}"), 403, ""),
        ]);
        assert!(server.send(&format!("- {allowed}")).unwrap().starts_with('2'), "{condition}");
    }
    for (condition, status, is_public) in [
        (r#"{"IpAddress":{"aws:SourceIp":["10.0.0.0/8","192.0.2.0/29"]}}"#, 200, false),
        (r#"{"IpAddress":{"aws:SourceIp":["192.0.2.8/29","2001:db8::/32"]}}"#, 403, false),
        (r#"{"IpAddress":{"aws:SourceIp":"0.0.0.0/0"}}"#, 200, true),
        (r#"{"NotIpAddress":{"aws:SourceIp":"192.0.2.7"}}"#, 403, true),
        (r#"{"Bool":{"aws:SecureTransport":"true"}}"#, 403, true),
        (r#"{"DateLessThan":{"aws:CurrentTime":"2027-01-15T09:00:01+01:00"}}"#, 200, true),
        (r#"{"DateLessThan":{"aws:CurrentTime":"2027-01-15T08:00:00Z"}}"#, 403, true),
        (r#"{"StringEquals":{"aws:username":"few"}}"#, 403, false),
    ] {
        with_objects().expect(&[
            (&policy(&[&format!("Allow * GetObject one/* {condition}")]), 204, ""),
            ("- GET /one/in/a", status, ""),
            ("all GET /one?policyStatus", 200, &format!("<IsPublic>{is_public}")),
        ]);
    }
}

#[test]
fn a_policy_that_could_not_be_enforced_is_refused() {
    let valid = policy(&["Allow * GetObject one/*"]);
    for (request, cause) in [
        (policy(&["Deny * GetObjects one/*"]), "s3:GetObjects is unknown"),
        (policy(&["Deny * GetObject two/*"]), "is not in this bucket"),
        (policy(&["Deny * DeleteObject one"]), "does not apply"),
        (policy(&["Deny * DeleteObject one/"]), "does not apply"),
        (policy(&["Deny * ListBucket one/*"]), "does not apply"),
        (policy(&["Deny 123456789012 GetObject one/*"]), "principal"),
        (policy(&["Deny * GetObject one/${aws:username}/*"]), "Variables"),
        (
            policy(&[r#"Deny * GetObject one/* {"StringEquals":{"aws:SourceVpc":"a"}}"#]),
            "aws:SourceVpc is unknown",
        ),
        (
            policy(&[r#"Deny * GetObject one/* {"ForAnyValue:StringLike":{"s3:prefix":"a"}}"#]),
            "is not supported",
        ),
        (
            policy(&[r#"Deny * GetObject one/* {"IpAddress":{"aws:SourceIp":"10.0.0.0/33"}}"#]),
            "is not supported",
        ),
        (policy(&[r#"Deny * GetObject one/* {"Bool":{}}"#]), "is empty"),
        (policy(&["Allow * GetObject one/*"; 101]), "at most 100 statements"),
        (
            policy(&[&format!("Allow * GetObject one/{}", "a".repeat(21_000))]),
            "at most 20480 bytes",
        ),
        (format!("all PUT /one?policy||{}", "[".repeat(9_000)), "recursion limit"),
        (valid.replace(r#""Effect""#, r#""Effect":"Deny","Effect""#), "Effect is repeated"),
        (
            valid.replace(r#""Effect""#, r#""Conditions":{},"Effect""#),
            "Conditions in a statement is unknown",
        ),
        (valid.replace("Principal", "NotPrincipal"), "needs the effect Deny"),
        (valid.replace("AWS", "Service"), "Only principals"),
    ] {
        let mut server = Server::new();
        let response = server.send(&request).unwrap();
        assert!(response.contains(cause), "{cause}: {response}");
        server.expect(&[("all GET /one?policy", 404, "NoSuchBucketPolicy")]);
    }
}

#[test]
fn the_block_refuses_what_is_new_and_switches_off_what_exists() {
    let public = policy(&["Allow * GetObject one/in/*"]);
    with_objects().expect(&[
        (&public, 204, ""),
        ("all PUT /one/open|x-amz-acl: public-read||x", 200, ""),
        (&block("BlockPublicAcls"), 200, ""),
        ("all PUT /one/k|x-amz-acl: public-read||x", 403, "blocks public ACLs"),
        ("all PUT /one?acl|x-amz-acl: authenticated-read", 403, ""),
        ("- GET /one/open", 200, ""),
        (&block("IgnorePublicAcls"), 200, ""),
        ("- GET /one/open", 403, ""),
        ("- GET /one/in/a", 200, ""),
        (&block("RestrictPublicBuckets"), 200, ""),
        ("full:two GET /one/in/a", 403, "blocks public access"),
        ("read:one GET /one/in/a", 200, ""),
        (&block("BlockPublicPolicy"), 200, ""),
        (&public, 403, "blocks public policies"),
        (&policy(&["Allow ann GetObject one/in/*"]), 204, ""),
        ("all DELETE /one?publicAccessBlock", 204, ""),
        ("all PUT /one?acl|x-amz-acl: authenticated-read", 200, ""),
        ("full:two GET /one", 200, ""),
        ("- GET /one", 403, ""),
    ]);
}

/// A mutated policy is stored or refused. One that is stored can be evaluated, read back and removed.
#[test]
fn mutated_policies_are_refused_or_work() {
    const INSERTS: [&str; 16] = [
        "",
        "é",
        "*",
        "?",
        "\"",
        "\\u0000",
        "[",
        "]",
        "{}",
        ",",
        ":",
        "/",
        "Not",
        "IfExists",
        "-9999999999999999999",
        "null",
    ];
    let valid = policy(&[
        r#"Allow * Get* one/in/?* {"IpAddress":{"aws:SourceIp":["10.0.0.0/8","::1/128"]},"StringLike":{"s3:ExistingObjectTag/open":"y*"}}"#,
        r#"Deny arn:aws:iam::1:user/few * one* {"NumericLessThan":{"s3:max-keys":5},"DateGreaterThan":{"aws:CurrentTime":"2020-01-01T00:00:00.5+01:00"}}"#,
    ]);
    let mut random = Random::new(1);
    let mut server = with_objects();
    let mut stored = 0;
    for _ in 0..10_000 {
        let (head, mut document) =
            valid.split_once("||").map(|(head, body)| (head, body.to_owned())).unwrap();
        for _ in 0..=random.below(2) {
            let at = document.floor_char_boundary(random.below(document.len() as u64) as usize);
            let end = document.floor_char_boundary(at + random.below(4) as usize);
            document.replace_range(at..end, INSERTS[random.below(INSERTS.len() as u64) as usize]);
        }
        let response = server.send(&format!("{head}||{document}")).unwrap();
        if !response.starts_with("204") {
            assert!(response.contains("MalformedPolicy"), "{document}\n{response}");
            continue;
        }
        stored += 1;
        for request in ["- GET /one/in/a", "few GET /one?max-keys=3"] {
            let response = server.send(request).unwrap();
            assert!(
                matches!(&response[..3], "200" | "403") && !response.contains("cannot be read"),
                "{document}\n{response}"
            );
        }
        server.expect(&[
            ("all GET /one?policy", 200, &document.replace(['"', '\\'], "")),
            ("all DELETE /one?policy", 204, ""),
        ]);
    }
    assert!(stored > 100, "only {stored} policies were valid");
}

#[test]
fn a_stored_policy_may_have_a_useless_statement() {
    let request = policy(&["Deny * DeleteObject one", "Allow * GetObject one/*"]);
    let document = request.split_once("||").unwrap().1.to_owned().into();
    let change = ObjectChange::SetPolicy { digest: "1".into(), document };
    let mut server = with_objects();
    server.apply("/one", Change::Object(change.into())).unwrap();
    server.expect(&[("- GET /one/in/a", 200, ""), ("all DELETE /one/in/a", 204, "")]);
    server.expect(&[(&policy(&["Allow * PutObject one"]), 204, ""), ("- PUT /one/k||x", 403, "")]);
}

#[test]
fn a_denial_covers_each_request_with_that_effect() {
    const TAGGING: &str = "PutObjectTagging one/*";
    for (denied, refused, allowed) in [
        (TAGGING, "PUT /one/k|x-amz-tagging: a=b||x", "PUT /one/k||x"),
        (TAGGING, "POST /one/k?uploads|x-amz-tagging: a=b", "POST /one/k?uploads"),
        (
            TAGGING,
            "PUT /one/k|x-amz-copy-source: one/in/a",
            "PUT /one/k|x-amz-copy-source: one/out/a",
        ),
        (
            r#"PutObject one/* {"StringEquals":{"s3:RequestObjectTag/open":"yes"}}"#,
            "PUT /one/k|x-amz-copy-source: one/in/a",
            "PUT /one/k|x-amz-copy-source: one/in/a|x-amz-tagging-directive: REPLACE",
        ),
        (
            "GetObject one/in/*",
            "GET /one/in/a?attributes|x-amz-object-attributes: ETag",
            "GET /one/out/a?attributes|x-amz-object-attributes: ETag",
        ),
        ("DeleteObjectVersion one/in/*", "DELETE /one/in/a", "DELETE /one/out/a"),
        (
            "DeleteObjectVersion one/in/*",
            "POST /one?delete||<Delete><Object><Key>in/a</Key></Object></Delete>",
            "DELETE /one/out/a?versionId=null",
        ),
    ] {
        let mut server = with_objects();
        server.expect(&[(&policy(&[&format!("Deny * {denied}")]), 204, "")]);
        let cause = format!("denies s3:{}<", denied.split_once(' ').unwrap().0);
        // The second request finds the policy in the cache.
        for _ in 0..2 {
            assert!(server.send(&format!("all {refused}")).unwrap().contains(&cause), "{refused}");
        }
        assert!(server.send(&format!("all {allowed}")).unwrap().starts_with('2'), "{allowed}");
    }
    with_objects().expect(&[
        (&policy(&["Deny * DeleteObjectVersion one/*"]), 204, ""),
        (crate::versions::ENABLE, 200, ""),
        ("all DELETE /one/in/a", 204, "marker"),
    ]);
}

#[test]
fn an_action_that_does_not_exist_here_is_accepted_only_where_it_would_open() {
    let with = |effect: &str, field: &str, action: &str| {
        let actions = format!(r#""{field}":["s3:GetObject","s3:{action}"]"#);
        policy(&[&format!("{effect} * GetObject one*")])
            .replace(r#""Action":"s3:GetObject""#, &actions)
    };
    let mut server = with_objects();
    server.set_level(14);
    server.expect(&[(&with("Allow", "Action", "ListAllMyBuckets"), 503, "finish the upgrade")]);
    server.set_level(15);
    server.expect(&[
        (&with("Allow", "Action", "GetObjcet"), 400, "s3:GetObjcet is unknown"),
        (&with("Deny", "Action", "DeleteObjcet"), 400, "is unknown"),
        (&with("Deny", "NotAction", "PutObjcet"), 400, "is unknown"),
        (&with("Allow", "NotAction", "DeleteObjcet"), 400, "is unknown"),
        (&with("Deny", "Action", "DeleteBucketCors"), 400, "is not supported"),
        (&with("Allow", "NotAction", "DeleteBucketCors"), 400, "is not supported"),
        ("- GET /one/in/a", 403, ""),
        (&with("Allow", "Action", "*Notification"), 204, ""),
        ("- GET /one/in/a", 200, ""),
        ("- GET /one", 403, ""),
        ("- PUT /one/k||x", 403, ""),
        (&with("Deny", "NotAction", "ListAllMyBuckets"), 204, ""),
        ("all GET /one/in/a", 200, ""),
        ("all PUT /one/k||x", 403, ""),
    ]);
}
