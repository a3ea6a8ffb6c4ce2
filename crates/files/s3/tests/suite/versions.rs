//! Versioning and object lock, as clients see them. `V1`, `V2` and so on are the ids of versions, in
//! the order in which responses have first named them.

use futures_util::FutureExt;
use quorate_namespace::Change;
use quorate_namespace::objects::ObjectChange;

use crate::script::{Script, expect};
use crate::server::Server;

pub(crate) const ENABLE: &str = "all PUT /one?versioning||<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const SUSPEND: &str = "all PUT /one?versioning||<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
const LOCK: &str = "all PUT /one?object-lock||<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
/// An hour after the server's time, and a day after it.
const SOON: &str = "2027-01-15T09:00:00.000Z";
const LATER: &str = "2027-01-16T08:00:00.000Z";
const HOUR_MS: i64 = 3_600_000;

pub(crate) const VERSIONS: Script<'_> = &[
    ("all PUT /one/k||before", 200, ""),
    (ENABLE, 200, ""),
    ("all GET /one?versioning", 200, "<Status>Enabled"),
    ("all PUT /one/k||first", 200, "x-amz-version-id: V1"),
    ("all DELETE /one/k", 204, "x-amz-version-id: V2, x-amz-delete-marker: true"),
    ("all GET /one/k", 404, "x-amz-delete-marker: true"),
    ("all GET /one/k?versionId=V2", 405, "last-modified"),
    ("all GET /one/k?versionId=V1", 200, "||first"),
    ("all GET /one/k?versionId=null", 200, "||before"),
    ("all GET /one/k?versionId=00000000000000ff", 404, "NoSuchVersion"),
    ("all GET /one/k?versionId=ff", 400, "InvalidArgument"),
    ("all PUT /one/k?versionId=V1||x", 501, ""),
    ("all GET /one?list-type=2", 200, "<KeyCount>0<"),
    (
        "all GET /one?versions&max-keys=1",
        200,
        "<DeleteMarker><Key>k</Key><VersionId>V2</VersionId><IsLatest>true",
    ),
    (
        "all GET /one?versions&key-marker=k&version-id-marker=V1",
        200,
        "false</IsTruncated><Version><Key>k</Key><VersionId>null",
    ),
    ("all DELETE /one", 409, "BucketNotEmpty"),
    ("all PUT /one/k|if-match: *||x", 404, ""),
    ("all PUT /one/c|x-amz-copy-source: one/k?versionId=V2", 400, "delete marker"),
    (
        "all PUT /one/k|x-amz-copy-source: one/k?versionId=V1",
        200,
        "x-amz-copy-source-version-id: V1, x-amz-version-id: V3",
    ),
    (
        "all PUT /one/k?tagging&versionId=V1||<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>",
        200,
        "",
    ),
    ("all GET /one/k?tagging", 200, "<TagSet></TagSet>"),
    ("all GET /one/k?tagging&versionId=V1", 200, "<Key>a<"),
    (SUSPEND, 200, ""),
    ("all PUT /one/k||suspended", 200, ""),
    ("all GET /one/k?versionId=null", 200, "||suspended"),
    ("all DELETE /one/k?versionId=null", 204, ""),
    ("all GET /one/k", 200, "x-amz-version-id: V3"),
    (
        "all POST /one?delete||<Delete><Object><Key>k</Key><VersionId>V3</VersionId></Object><Object><Key>k</Key><VersionId>V2</VersionId></Object></Delete>",
        200,
        "<DeleteMarkerVersionId>V2<",
    ),
    ("all GET /one/k", 200, "||first"),
];

#[test]
fn versions_are_kept_listed_copied_and_deleted() {
    expect(VERSIONS);
}

#[test]
fn a_buckets_acl_opens_no_old_version() {
    let mut server = Server::new();
    server.settings.bucket_acl_opens_objects = true;
    server.expect(&[
        ("all PUT /two|x-amz-acl: public-read-write", 200, ""),
        (&ENABLE.replace("/one", "/two"), 200, ""),
        ("all PUT /two/k||leak", 200, "V1"),
        ("- GET /two/k", 200, ""),
        ("- DELETE /two/k", 204, ""),
        ("- GET /two/k?versionId=V1", 403, ""),
        ("- DELETE /two/k?versionId=V1", 403, ""),
        ("all PUT /two/copy|x-amz-copy-source: two/k?versionId=V1", 200, ""),
        ("- GET /two/copy", 403, ""),
    ]);
}

fn retain(mode: &str, until: &str) -> String {
    format!("<Retention><Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>")
}

fn locked_put(mode: &str) -> String {
    format!(
        "all PUT /one/k|x-amz-object-lock-mode: {mode}|x-amz-object-lock-retain-until-date: {SOON}||x"
    )
}

#[test]
fn a_lock_needs_its_bucket_and_its_permissions() {
    const BYPASS: &str = "|x-amz-bypass-governance-retention: true";
    expect(&[
        (&locked_put("GOVERNANCE"), 400, "does not have object lock"),
        (LOCK, 409, "InvalidBucketState"),
        (ENABLE, 200, ""),
        (LOCK, 200, ""),
        (SUSPEND, 409, "InvalidBucketState"),
        ("all PUT /one/k|x-amz-object-lock-mode: COMPLIANCE||x", 400, "InvalidArgument"),
        (&locked_put("GOVERNANCE").replace("2027", "2020"), 400, "future"),
        (&locked_put("GOVERNANCE").replace("all", "write:one"), 403, ""),
        (&locked_put("GOVERNANCE"), 200, "V1"),
        ("all HEAD /one/k", 200, SOON),
        ("all GET /one/k?legal-hold", 404, "NoSuchObjectLockConfiguration"),
        ("all DELETE /one/k?versionId=V1", 403, "governance mode"),
        (&format!("full:one/ DELETE /one/k?versionId=V1{BYPASS}"), 403, ""),
        (&format!("full:one/ PUT /one/k?retention{BYPASS}||<Retention/>"), 403, ""),
        (&format!("full:one/ PUT /one/k?retention||{}", retain("GOVERNANCE", LATER)), 200, ""),
        (&format!("all PUT /one/k?retention||{}", retain("GOVERNANCE", SOON)), 403, ""),
        ("all PUT /one/k?legal-hold||<LegalHold><Status>ON</Status></LegalHold>", 200, ""),
        (&format!("all DELETE /one/k?versionId=V1{BYPASS}"), 403, "legal hold"),
        ("all PUT /one/k?legal-hold||<LegalHold><Status>OFF</Status></LegalHold>", 200, ""),
        (&format!("few DELETE /one/k?versionId=V1{BYPASS}"), 204, ""),
        ("all DELETE /one", 204, ""),
    ]);
}

impl Server {
    /// Lets hours pass, with the leader's searches in each.
    fn pass_hours(&mut self, count: usize) {
        for _ in 0..count {
            self.unix_ms += HOUR_MS;
            quorate_s3::advance_clocks(self).now_or_never().unwrap().unwrap();
            quorate_s3::expire(self).now_or_never().unwrap().unwrap();
        }
    }

    /// The ids in a listing of versions, without the `V`.
    fn listed_versions(&mut self) -> String {
        let listing = self.send("all GET /one?versions").unwrap();
        let ids = listing.split("<VersionId>V").skip(1).filter_map(|rest| rest.split('<').next());
        Vec::from_iter(ids).join(" ")
    }
}

#[test]
fn compliance_mode_outlasts_a_jump_of_the_time_and_a_time_in_doubt() {
    let mut server =
        expect(&[(ENABLE, 200, ""), (LOCK, 200, ""), (&locked_put("COMPLIANCE"), 200, "V1")]);
    server.unix_ms += 5 * 365 * 24 * HOUR_MS;
    server.expect(&[(
        "all DELETE /one/k?versionId=V1|x-amz-bypass-governance-retention: true",
        403,
        "another 3600 s",
    )]);
    server.pass_hours(2);
    server.is_time_agreed = false;
    server.expect(&[("all DELETE /one/k?versionId=V1", 403, "in doubt")]);
    server.is_time_agreed = true;
    server.expect(&[("all DELETE /one/k?versionId=V1", 204, "")]);
}

fn rule(actions: &str) -> String {
    format!(
        "all PUT /one?lifecycle||<LifecycleConfiguration><Rule><ID>r</ID><Status>Enabled</Status><Filter/>{actions}</Rule></LifecycleConfiguration>"
    )
}

fn noncurrent(more: &str) -> String {
    format!(
        "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>{more}</NoncurrentVersionExpiration>"
    )
}

#[test]
fn old_versions_expire_by_the_age_of_their_successors_unless_they_are_locked_or_kept() {
    let put = ("all PUT /one/k||x", 200, "");
    let mut server = expect(&[(ENABLE, 200, ""), (LOCK, 200, ""), put, put, put, put]);
    server.expect(&[
        (
            "all PUT /one/k?legal-hold&versionId=V1||<LegalHold><Status>ON</Status></LegalHold>",
            200,
            "",
        ),
        (&rule(&noncurrent("<NewerNoncurrentVersions>1</NewerNoncurrentVersions>")), 200, ""),
    ]);
    server.pass_hours(39);
    assert_eq!(server.listed_versions(), "4 3 2 1");
    server.pass_hours(1);
    assert_eq!(server.listed_versions(), "4 3 1");

    let markers =
        "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
    server
        .expect(&[("all DELETE /one/k", 204, "V5"), (&rule(&(noncurrent("") + markers)), 200, "")]);
    server.pass_hours(1);
    assert_eq!(server.listed_versions(), "5 4 1");
    server.pass_hours(48);
    assert_eq!(server.listed_versions(), "5 1");
    server.expect(&[(
        "all PUT /one/k?legal-hold&versionId=V1||<LegalHold><Status>OFF</Status></LegalHold>",
        200,
        "",
    )]);
    server.pass_hours(2);
    server.expect(&[("all DELETE /one", 204, "")]);
}

#[test]
fn expiry_hides_a_current_version_and_passes_over_many_pages() {
    let mut server =
        expect(&[(ENABLE, 200, ""), (&rule("<Expiration><Days>1</Days></Expiration>"), 200, "")]);
    server.expect(&[("all PUT /one/k||x", 200, ""); 450]);
    server.pass_hours(40);
    server.expect(&[
        ("all GET /one/k", 404, "marker: true"),
        ("all GET /one/k?versionId=V450", 200, ""),
    ]);
    server.expect(&[(
        &rule(&noncurrent("<NewerNoncurrentVersions>2</NewerNoncurrentVersions>")),
        200,
        "",
    )]);
    server.pass_hours(1);
    assert_eq!(server.listed_versions(), "451 450 449");
}

#[test]
fn a_rule_for_old_versions_from_before_the_upgrade_must_be_confirmed() {
    let mut server = Server::new();
    const STORED: &str = "<LifecycleConfiguration><Rule><ID>r</ID><Status>Enabled</Status><Filter></Filter><NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";
    let change = ObjectChange::Configure { name: "lifecycle".into(), value: Some(STORED.into()) };
    server.apply("/one", Change::Object(change.into())).unwrap();
    server.expect(&[
        ("all PUT /one/k||x", 200, ""),
        ("all GET /one/k?versionId=null", 200, "||x"),
        ("all DELETE /one/k?versionId=null", 204, ""),
        ("all GET /one/k", 404, "NoSuchKey"),
        (ENABLE, 409, "The lifecycle rule r deletes old versions"),
        (&rule(&noncurrent("")), 200, ""),
        (ENABLE, 200, ""),
        ("all GET /one?lifecycle", 200, "</Rule></LifecycleConfiguration>"),
    ]);
}

impl Server {
    fn takes_files(&mut self, bucket: &str) -> bool {
        self.apply(&format!("{bucket}/new"), Change::MakeDirectory { mode: 0o755.into() }).is_ok()
    }

    /// Sets the versioning as an older release's gateway does.
    fn force_versioning(&mut self, bucket: &str, is_enabled: bool) {
        let change = ObjectChange::SetVersioning { is_enabled };
        self.apply(bucket, Change::Object(change.into())).unwrap();
    }
}

#[test]
fn a_suspended_bucket_takes_files_unless_it_has_kept_versions() {
    const SUSPENDS: Script<'_> =
        &[(SUSPEND, 200, ""), ("all GET /one?versioning", 200, "Suspended")];
    let mut server = expect(SUSPENDS);
    assert!(server.takes_files("/one"));

    let mut server = expect(SUSPENDS);
    server.expect(&[(ENABLE, 200, ""), ("all GET /one?versioning", 200, "Enabled")]);
    server.expect(SUSPENDS);
    assert!(!server.takes_files("/one"));

    let mut server = Server::new();
    server.force_versioning("/one", false);
    server.expect(&[("all PUT /one/k||x", 200, ""), ("all DELETE /one/gone", 204, "marker")]);
    assert!(!server.takes_files("/one"));
    server.expect(SUSPENDS);
    assert!(server.takes_files("/one"));
    server.expect(&[
        ("all GET /one/k", 200, "||x"),
        ("all DELETE /one/k", 204, ""),
        ("all DELETE /one", 204, ""),
    ]);
}

#[test]
fn the_homes_get_no_versioning_and_can_lose_it() {
    let [enable, suspend, lock] =
        [ENABLE, SUSPEND, LOCK].map(|it| it.replace("all PUT /one", "full:user PUT /user"));
    let mut server = expect(&[
        ("full:user PUT /user|x-amz-bucket-object-lock-enabled: true", 409, "homes"),
        ("full:user PUT /user", 200, ""),
        (&enable, 409, "homes"),
    ]);
    server.force_versioning("/user", true);
    server.expect(&[
        (&lock, 409, "homes"),
        ("full:user PUT /user/k||old", 200, "V1"),
        ("full:user PUT /user/k||new", 200, "V2"),
        (&suspend, 200, ""),
        ("full:user GET /user/k?versionId=V1", 200, "||old"),
    ]);
    assert!(!server.takes_files("/user"));
    server.expect(&[
        ("full:user DELETE /user/k?versionId=V1", 204, ""),
        (&suspend, 200, ""),
        ("full:user GET /user/k", 200, "||new"),
    ]);
    assert!(server.takes_files("/user"));
}

/// Has two versions of `k`, and no room for another name.
fn at_name_quota() -> Server {
    let mut server = expect(&[
        (ENABLE, 200, ""),
        ("all PUT /one/k||x", 200, "V1"),
        ("all PUT /one/k||y", 200, "V2"),
    ]);
    server.apply("/one", Change::SetQuota { names: Some(Some(1)), space: None }).unwrap();
    server
}

#[test]
fn only_a_marker_that_hides_an_object_may_exceed_a_quota() {
    at_name_quota().expect(&[
        ("all DELETE /one/k", 204, "V3"),
        ("all DELETE /one/k", 403, "QuotaExceeded"),
        ("all PUT /one/k||z", 403, "QuotaExceeded"),
    ]);
}

#[test]
fn expiry_continues_after_a_refusal_and_works_in_a_full_bucket() {
    let mut server = at_name_quota();
    let actions = format!("<Expiration><Days>1</Days></Expiration>{}", noncurrent(""));
    server.expect(&[(&rule(&actions), 200, "")]);
    server.unix_ms += 72 * HOUR_MS;
    server.refuses_removals = true;
    let error = quorate_s3::expire(&server).now_or_never().unwrap().unwrap_err();
    assert_eq!(error.code, quorate_s3::Code::QuotaExceeded);
    assert_eq!(server.listed_versions(), "2");
    server.refuses_removals = false;
    server.pass_hours(1);
    server.expect(&[("all GET /one/k", 404, "")]);
}
