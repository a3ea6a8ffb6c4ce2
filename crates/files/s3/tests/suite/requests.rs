//! Scripts of requests about bodies, conditions, grants and the habits of clients.

use futures_util::FutureExt;
use quorate_contracts::Random;

use crate::script::{Script, expect};
use crate::server::Server;

const BAD_BODIES: Script<'_> = &[
    ("all PUT /one/k||old", 200, "etag: 149603e6c03516362a8da23f624db945"),
    ("all PUT /one/k|content-md5: FJYD5sA1FjYqjaI/Yk25RQ==||new", 400, "BadDigest"),
    ("all PUT /one/k|content-md5: x||new", 400, "InvalidDigest"),
    ("all PUT /one/k|x-amz-checksum-crc32: y/Q5Jg==||12345678", 400, "BadDigest"),
    (
        "all PUT /one/k|x-amz-content-sha256: e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855||new",
        400,
        "XAmzContentSHA256Mismatch",
    ),
    (
        "all PUT /one/k|x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER|x-amz-decoded-content-length: 4||3\r\nnew\r\n0\r\n\r\n",
        400,
        "IncompleteBody",
    ),
    (
        "all PUT /one/k|x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER||3\r\nnew\r\n",
        400,
        "IncompleteBody",
    ),
    (
        "all PUT /one/k|x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER|x-amz-trailer: x-amz-checksum-crc32||3\r\nnew\r\n0\r\nx-amz-checksum-crc32:y/Q5Jg==\r\n\r\n",
        400,
        "BadDigest",
    ),
    ("all GET /one/k", 200, "||old"),
    (
        "all PUT /one/k|x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER|x-amz-trailer: x-amz-checksum-crc32||4\r\n1234\r\n5\r\n56789\r\n0\r\nx-amz-checksum-crc32:y/Q5Jg==\r\n\r\n",
        200,
        "",
    ),
    ("all GET /one/k|x-amz-checksum-mode: ENABLED", 200, "x-amz-checksum-crc32: y/Q5Jg=="),
    ("all GET /one/k|range: bytes=-2", 206, "||89"),
    ("all GET /one/k|range: bytes=2-3|if-range: \"other\"", 200, "||123456789"),
    ("all GET /one/k|range: bytes=9-", 416, "InvalidRange"),
    ("all POST /one?delete||<!DOCTYPE x [<!ENTITY a 'b'>]><Delete/>", 400, "MalformedXML"),
];

const CONDITIONS: Script<'_> = &[
    ("all PUT /one/k|if-match: *||old", 404, "NoSuchKey"),
    ("all PUT /one/k|if-none-match: *||old", 200, ""),
    ("all PUT /one/k|if-none-match: *||new", 412, "PreconditionFailed"),
    ("all GET /one/k|if-none-match: \"149603e6c03516362a8da23f624db945\"", 304, ""),
    ("all PUT /one/a%26b|x-amz-copy-source: one/k|if-none-match: *", 200, "149603e6"),
    ("all PUT /one/a%26b|x-amz-copy-source: one/k|if-none-match: *", 412, ""),
    ("all PUT /one/c|x-amz-copy-source: one/k|x-amz-copy-source-if-match: other", 412, ""),
    (
        "all POST /one/k?uploads|x-amz-checksum-algorithm: CRC32|x-amz-checksum-type: FULL_OBJECT",
        200,
        "",
    ),
    ("all PUT /one/k?uploadId=UPLOAD&partNumber=2||123456789", 200, "y/Q5Jg=="),
    (
        "all POST /one/k?uploadId=UPLOAD|if-none-match: *||<CompleteMultipartUpload><Part><PartNumber>2</PartNumber><ETag>&quot;25f9e794323b453885f5181f1b624d0b&quot;</ETag></Part></CompleteMultipartUpload>",
        412,
        "",
    ),
    (
        "all POST /one/k?uploadId=UPLOAD|if-match: 149603e6c03516362a8da23f624db945||<CompleteMultipartUpload><Part><PartNumber>2</PartNumber><ETag>25f9e794323b453885f5181f1b624d0b</ETag></Part></CompleteMultipartUpload>",
        200,
        "y/Q5Jg==",
    ),
    ("all DELETE /one/k|if-match: 149603e6c03516362a8da23f624db945", 412, ""),
    (
        "all POST /one?delete||<Delete><Object><Key>k</Key><Size>1</Size></Object><Object><Key>a&amp;b</Key></Object></Delete>",
        200,
        "</Error><Deleted><Key>a&amp;b</Key>",
    ),
    ("all GET /one?list-type=2&prefix=&delimiter=/", 200, "<KeyCount>1</KeyCount>"),
];

const UNSUPPORTED: Script<'_> = &[
    ("all PUT /one/k|x-amz-server-side-encryption: AES256||x", 501, ""),
    ("all PUT /one/k|x-amz-object-lock-anything: 1||x", 501, ""),
    ("all PUT /one/k|x-amz-storage-class: GLACIER||x", 501, ""),
    ("all PUT /one/k|if-unmodified-since: Fri, 24 May 2013 00:00:00 GMT||x", 501, ""),
    ("all PUT /one/k|x-amz-if-anything: 1||x", 501, ""),
    ("all PUT /one/k?annotation||x", 501, ""),
    ("all PUT /one/k?partNumber=1||x", 501, ""),
    ("all DELETE /one?encryption", 501, ""),
    ("all PUT /one?notification||<NotificationConfiguration/>", 501, ""),
    (
        "all PUT /one?versioning||<VersioningConfiguration><MfaDelete>Enabled</MfaDelete></VersioningConfiguration>",
        501,
        "",
    ),
    (
        "all PUT /one?lifecycle||<LifecycleConfiguration><Rule><Transition/></Rule></LifecycleConfiguration>",
        501,
        "",
    ),
    ("all GET /one?website", 501, ""),
    ("all GET /one/k?torrent", 501, ""),
    ("all PUT /one/k|x-amz-meta-snowball-auto-extract: true||x", 501, ""),
    ("all PUT /one/k|content-range: bytes 5-5/6||x", 501, ""),
    ("all PUT /one/k?x-amz-server-side-encryption=AES256||x", 501, ""),
    ("all PUT /one/k|x-amz-copy-source: one/a|x-amz-copy-source-range: bytes=0-1", 501, ""),
    ("all PUT /two|x-amz-object-ownership: BucketOwnerEnforced", 501, ""),
    ("all HEAD /two", 404, ""),
    ("all GET /one/k", 404, "NoSuchKey"),
];

const ACCESS: Script<'_> = &[
    ("all PUT /two", 200, ""),
    ("all PUT /two/page|content-type: text/html||<script>", 200, ""),
    ("nobody GET /two/page", 403, "InvalidAccessKeyId"),
    ("few GET /two/page", 403, "AccessDenied"),
    ("few GET /page|host: two.localhost:9000", 403, "AccessDenied"),
    ("few GET /one%2F..%2Ftwo/page", 403, "AccessDenied"),
    ("few GET /one/../two/page", 404, "NoSuchKey"),
    ("few PUT /one/k|x-amz-copy-source: /two/page", 403, "AccessDenied"),
    ("few GET /", 200, "</Bucket></Buckets>"),
    ("- GET /", 403, ""),
    ("- GET /two/page", 403, ""),
    ("- GET /two/missing", 403, ""),
    ("all PUT /two?acl|x-amz-acl: public-read", 200, ""),
    ("all PUT /two/page?acl|x-amz-acl: public-read", 200, ""),
    ("- GET /page|host: two.localhost:9000", 200, "content-security-policy: sandbox"),
    ("- PUT /two/page||x", 403, ""),
    ("few GET /two/page", 200, ""),
    ("few PUT /two/page||x", 403, ""),
    ("few GET /two?acl", 403, ""),
    ("- PUT /two?acl|x-amz-acl: public-read-write", 403, ""),
    ("all PUT /two/page?acl|x-amz-acl: private", 200, ""),
    ("- GET /two/page", 403, ""),
    (
        "- POST /two|content-type: multipart/form-data; boundary=B||--B\r\nContent-Disposition: form-data; name=key\r\n\r\nk\r\n--B\r\nContent-Disposition: form-data; name=file\r\n\r\nx\r\n--B--",
        403,
        "",
    ),
    ("all PUT /two?acl|x-amz-acl: public-read-write", 200, ""),
    (
        "- POST /two|content-type: multipart/form-data; boundary=B||--B\r\nContent-Disposition: form-data; name=key\r\n\r\n${filename}\r\n--B\r\nContent-Disposition: form-data; name=file; filename=\"f\"\r\n\r\nx\r\n-y\r\n--B--",
        204,
        "",
    ),
    ("all GET /two/f", 200, "content-length: 5"),
    (
        "all PUT /two?cors||<CORSConfiguration><CORSRule><AllowedOrigin>https://*.example</AllowedOrigin><AllowedMethod>PUT</AllowedMethod></CORSRule></CORSConfiguration>",
        200,
        "",
    ),
    (
        "- OPTIONS /two/k|origin: https://a.example|access-control-request-method: PUT",
        200,
        "allow-origin: https://a.example",
    ),
    ("- OPTIONS /two/k|origin: https://a.example.org|access-control-request-method: PUT", 403, ""),
];

const HABITS: Script<'_> = &[
    (
        "all PUT /one/logo|x-amz-acl: public-read|cache-control: max-age=60|expires: 0|x-amz-storage-class: REDUCED_REDUNDANCY||x",
        200,
        "",
    ),
    ("- GET /one/logo?1700000000", 200, "||x"),
    ("- GET /one/logo|if-none-match: *", 304, "cache-control: max-age=60"),
    ("- HEAD /one/logo|if-none-match: *", 304, "expires: 0"),
    ("- GET /minio/health/live", 200, ""),
    ("- HEAD /minio/health/cluster", 200, ""),
    ("- GET /minio/health/cluster?maintenance=true", 501, ""),
    ("all GET /minio/health/live", 404, "NoSuchBucket"),
    (
        "all PUT /two||<CreateBucketConfiguration><Tags><Tag><Key>team</Key><Value>a</Value></Tag></Tags></CreateBucketConfiguration>",
        200,
        "",
    ),
    (
        "all PUT /two||<CreateBucketConfiguration><Tags><Tag><Key>team</Key><Value>a</Value></Tag></Tags></CreateBucketConfiguration>",
        200,
        "",
    ),
    (
        "all PUT /two||<CreateBucketConfiguration><Tags><Tag><Key>team</Key><Value>b</Value></Tag></Tags></CreateBucketConfiguration>",
        409,
        "",
    ),
    ("all GET /two?tagging", 200, "<Key>team</Key><Value>a</Value>"),
];

const DOUBTFUL: Script<'_> = &[
    ("all PUT /one/k|x-amz-tagging: a=b||x", 200, ""),
    (
        "all POST /one?delete||<Delete><Object><Key>k</Key><Key>other</Key></Object></Delete>",
        400,
        "is repeated",
    ),
    (
        "all POST /one?delete||<Delete><Object><Key>k<B/>2</Key></Object></Delete>",
        400,
        "holds elements",
    ),
    (
        "all POST /one?delete||<Delete><Object><Key>k</Key></Object><ETag>1</ETag></Delete>",
        400,
        "is unknown",
    ),
    (
        "all PUT /one/k?tagging||<Tagging><TagSet><Key>c</Key><Value>d</Value></TagSet></Tagging>",
        400,
        "is unknown",
    ),
    ("all PUT /one/k?tagging||<Tagging><TagSet>c=d</TagSet></Tagging>", 400, "holds text"),
    ("all PUT /one/k|x-amz-acl: public-read|x-amz-acl: private||new", 400, "several values"),
    ("all POST /one/k?uploads", 200, ""),
    (
        "all POST /one/k?uploadId=UPLOAD||<CompleteMultipartUpload><part/></CompleteMultipartUpload>",
        400,
        "is unknown",
    ),
    ("all GET /one/k", 200, "x-amz-tagging-count: 1"),
];

const EXPIRING: Script<'_> = &[
    (
        "all PUT /one?lifecycle||<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><And><Prefix>tmp/</Prefix><Tag><Key>a</Key><Value>b</Value></Tag></And></Filter><Expiration><Days>2</Days></Expiration></Rule><Rule><Status>Enabled</Status><Filter/><AbortIncompleteMultipartUpload><DaysAfterInitiation>2</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule><Rule><Status>Disabled</Status><Prefix/><Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>",
        200,
        "",
    ),
    ("all PUT /one/tmp/tagged|x-amz-tagging: a=b||x", 200, ""),
    ("all PUT /one/tmp/plain||x", 200, ""),
    ("all PUT /one/tagged|x-amz-tagging: a=b||x", 200, ""),
    ("all POST /one/k?uploads", 200, ""),
    ("all HEAD /one/tmp/tagged", 200, "expiry-date=Mon, 18 Jan 2027 00:00:00 GMT"),
];

#[test]
fn a_bad_body_leaves_the_old_object() {
    let oversized = format!("all PUT /one?cors||{}", " ".repeat(100_000));
    assert!(expect(BAD_BODIES).send(&oversized).unwrap().contains("MaxMessageLengthExceeded"));
}

#[test]
fn puts_copies_completions_and_deletions_take_conditions() {
    expect(CONDITIONS);
}

#[test]
fn unsupported_features_are_refused_and_change_nothing() {
    expect(UNSUPPORTED);
}

#[test]
fn what_stock_clients_send_is_served() {
    expect(HABITS);
}

#[test]
fn a_request_with_a_doubtful_meaning_is_refused_and_changes_nothing() {
    expect(DOUBTFUL);
}

#[test]
fn a_form_has_the_last_part_of_its_file_name_in_every_field() {
    let field = |name, value| {
        format!("--B\r\nContent-Disposition: form-data; name={name}\r\n\r\n{value}\r\n")
    };
    for path in ["holiday/day1/a.png", "C:\\photos\\a.png"] {
        let fields = field("key", "up/${filename}") + &field("x-amz-meta-name", "${filename}");
        let file = format!(
            "--B\r\nContent-Disposition: form-data; name=file; filename=\"{path}\"\r\n\r\nx\r\n--B--"
        );
        expect(&[
            ("all PUT /one?acl|x-amz-acl: public-read-write", 200, ""),
            (
                &format!(
                    "- POST /one|content-type: multipart/form-data; boundary=B||{fields}{file}"
                ),
                204,
                "",
            ),
            ("all GET /one/up/a.png", 200, "x-amz-meta-name: a.png"),
        ]);
    }
}

#[test]
fn keys_and_anonymous_clients_stay_within_their_grants() {
    assert!(!expect(ACCESS).send("few GET /").unwrap().contains("two"));
}

#[test]
fn only_matching_objects_and_uploads_expire_and_not_before_their_day() {
    let mut server = expect(EXPIRING);
    for (days, expected) in [(2, [3, 1]), (1, [2, 0])] {
        server.unix_ms += days * 86_400_000;
        quorate_s3::expire(&server).now_or_never().unwrap().unwrap();
        let count = |request| server.send(request).unwrap().matches("<Key>").count();
        assert_eq!(["all GET /one", "all GET /one?uploads"].map(count), expected);
    }
    assert!(server.send("all GET /one/tmp/tagged").unwrap().starts_with("404"));
}

#[test]
fn mutated_requests_get_an_answer() {
    const INSERTS: [&str; 12] = [
        "",
        "é",
        "%",
        "%00",
        "-",
        "/",
        "<",
        "&",
        "\r\n",
        "18446744073709551615",
        "ffffffffffffffff",
        "\"",
    ];
    let mut random = Random::new(1);
    for script in
        [BAD_BODIES, CONDITIONS, ACCESS, EXPIRING, HABITS, crate::versions::VERSIONS].repeat(60)
    {
        let mutate = |mut request: String| {
            let at = random.below(2 * request.len() as u64) as usize;
            let end = (at + random.below(4) as usize).min(request.len());
            if at < request.len() {
                request.replace_range(at..end, INSERTS[random.below(12) as usize]);
            }
            request
        };
        Server::new().run(script, mutate, |request, _, response| {
            assert!(!response.starts_with("500"), "{request}\n{response}")
        });
    }
}

#[test]
fn only_types_that_cannot_run_scripts_leave_the_sandbox() {
    let mut server = Server::new();
    let mut is_sandboxed = |kind: &str| {
        server.expect(&[(&format!("all PUT /one/k|content-type: {kind}||x"), 200, "")]);
        server.send("all GET /one/k").unwrap().contains("content-security-policy: sandbox")
    };
    for kind in ["audio/wav", "video/webm;codecs=vp8,opus", "Application/PDF ; a=b", "image/png"] {
        assert!(!is_sandboxed(kind), "{kind}");
    }
    for kind in [
        "text/html",
        "image/svg+xml",
        "application/xml",
        "video/mp4+xml",
        "video/unheard-of",
        "video/",
        "audio/wav,text/html",
        "audio/wav;a=b, text/html",
    ] {
        assert!(is_sandboxed(kind), "{kind}");
    }
    server.expect(&[
        ("all PUT /one/k|content-type: audio/wav||x", 200, ""),
        ("all GET /one/k?response-content-type=text%2Fhtml", 200, "policy: sandbox"),
    ]);
}

#[test]
fn minios_admin_calls_are_unsupported_unless_they_name_an_object() {
    expect(&[
        ("all GET /minio/admin/v3/info", 501, "quorate apply"),
        ("nobody PUT /minio/admin/v3/add-user?accessKey=a||x", 501, "quorate apply"),
        ("all PUT /minio", 200, ""),
        ("all PUT /minio/admin/v3/info||x", 200, ""),
        ("- GET /minio/admin/v3/info", 403, ""),
    ]);
}
