//! Access control lists. Only their public permissions are stored, because grants and policies control the
//! access of individual users.
//!
//! A public bucket ACL lets anyone list the bucket. It also makes the objects without their own ACL public if
//! the bucket became public before cluster level 5, or was created with `bucket_acl_opens_objects`.

use bytes::Bytes;
use quorate_namespace::objects::Settings;

use crate::error::{Error, Result, ensure, error};
use crate::request::Request;
use crate::xml::Child::{Group, Groups, Text, Unsupported};
use crate::xml::{Element, Xml, malformed};

/// The bucket's setting that holds the name of a canned list.
pub(crate) const SETTING: &str = "acl";
/// The suffix of the stored name if the ACL does not apply to the bucket's objects.
const LISTING_ONLY: &str = " listing-only";
/// A flag among a bucket's settings. If it is present, the bucket's current and future ACLs also apply to its
/// objects.
pub(crate) const OPENS_OBJECTS: &str = "acl-opens-objects";
const HEADER: &str = "x-amz-acl";
const ROOT: &str = "AccessControlPolicy";
const EVERYONE: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const KEY_HOLDERS: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";

/// What a list allows the clients without a grant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Access {
    Private,
    /// Those with any valid key may list a bucket.
    ReadWithKey,
    Read,
    Write,
}

impl Access {
    /// Whether an object with this list is public.
    pub(crate) fn of_object(self) -> Result<bool> {
        ensure!(
            self != Self::ReadWithKey,
            NotImplemented,
            "The ACL authenticated-read is not supported for objects"
        );
        Ok(self >= Self::Read)
    }
}

#[derive(Clone, Copy)]
pub(crate) struct BucketAcl {
    /// What anyone may do in the bucket.
    pub(crate) access: Access,
    /// Whether that extends to the objects without a list of their own.
    pub(crate) opens_objects: bool,
}

impl BucketAcl {
    pub(crate) fn of(settings: &Settings) -> Result<Self> {
        let value =
            settings.get(SETTING).map_or("private".into(), |it| String::from_utf8_lossy(it));
        let name = value.trim_end_matches(LISTING_ONLY);
        let access = canned(name).map_err(|_| Error::malformed_setting(SETTING))?;
        let is_open = access >= Access::Read && name == value;
        Ok(Self { access, opens_objects: is_open || settings.contains_key(OPENS_OBJECTS) })
    }

    /// The value of [`SETTING`].
    pub(crate) fn to_setting(self) -> Bytes {
        let name = match self.access {
            Access::Read => "public-read",
            Access::Write => "public-read-write",
            Access::ReadWithKey => return "authenticated-read".into(),
            Access::Private => return "private".into(),
        };
        format!("{name}{}", if self.opens_objects { "" } else { LISTING_ONLY }).into()
    }
}

/// Whether the lists let anyone read an object, given what its own list says.
pub(crate) fn is_public(own: Option<bool>, settings: &Settings) -> Result<bool> {
    let inherited =
        || BucketAcl::of(settings).map(|it| it.opens_objects && it.access >= Access::Read);
    own.map_or_else(inherited, Ok)
}

fn canned(name: &str) -> Result<Access> {
    match name {
        "private" | "bucket-owner-read" | "bucket-owner-full-control" => Ok(Access::Private),
        "authenticated-read" => Ok(Access::ReadWithKey),
        "public-read" => Ok(Access::Read),
        "public-read-write" => Ok(Access::Write),
        _ => Err(error!(NotImplemented, "The canned ACL {name} is not supported")),
    }
}

/// What the request's canned list allows everyone, if it has one.
pub(crate) fn of_header(request: &Request) -> Result<Option<Access>> {
    let mut names = request.headers.get_all(HEADER).iter();
    let first = names.next();
    ensure!(names.all(|it| Some(it) == first), InvalidArgument, "{HEADER} has several values");
    request.header(HEADER).filter(|name| !name.is_empty()).map(canned).transpose()
}

/// Whether a new object is public, if the request says so. Clients send `bucket-owner-full-control`
/// to leave that to the bucket.
pub(crate) fn of_new_object(request: &Request) -> Result<Option<bool>> {
    let access = of_header(request)?;
    if request.header(HEADER) == Some("bucket-owner-full-control") {
        return Ok(None);
    }
    access.map(Access::of_object).transpose()
}

/// What a list allows everyone. Its other grants must be to `owners`.
pub(crate) fn of_document(document: &[u8], owners: &[&str]) -> Result<Access> {
    let root = Element::parse(document, ROOT)?;
    let list = root.only(&[Group("Owner"), Group("AccessControlList")])?.child("AccessControlList");
    let list = list.ok_or_else(|| malformed(format_args!("{ROOT} lacks AccessControlList")))?;
    let grants = list.only(&[Groups("Grant")])?.children.iter();
    let public =
        grants.map(|grant| public_permission(grant, owners)).collect::<Result<Vec<_>>>()?;
    let mut public = Vec::from_iter(public.into_iter().flatten());
    public.sort_unstable();
    public.dedup();
    match public[..] {
        [] => Ok(Access::Private),
        ["READ"] => Ok(Access::Read),
        ["READ", "WRITE"] => Ok(Access::Write),
        _ => Err(error!(NotImplemented, "Everyone can be granted only READ, or READ and WRITE")),
    }
}

/// A grant's permission, unless the grant is to one of `owners`.
fn public_permission<'a>(grant: &'a Element, owners: &[&str]) -> Result<Option<&'a str>> {
    let permission = grant.only(&[Group("Grantee"), Text("Permission")])?.required("Permission")?;
    if !["READ", "WRITE", "READ_ACP", "WRITE_ACP", "FULL_CONTROL"].contains(&permission) {
        return Err(malformed(format_args!("{permission} is not a permission")));
    }
    let grantee = grant.child("Grantee").ok_or_else(|| malformed("Grant lacks Grantee"))?;
    grantee.only(&[
        Text("ID"),
        Text("DisplayName"),
        Text("URI"),
        Text("Type"),
        Unsupported("EmailAddress"),
    ])?;
    match (grantee.text("ID"), grantee.text("URI")) {
        (None, Some(EVERYONE)) => Ok(Some(permission)),
        (Some(user), None) if owners.contains(&user) => Ok(None),
        _ => Err(error!(NotImplemented, "Only grants to the owner and to AllUsers are supported")),
    }
}

pub(crate) fn document(owner: &str, access: Access) -> Vec<u8> {
    let everyone = |xml: &mut Xml| xml.leaf("URI", EVERYONE);
    let public =
        [(Access::Read, "READ"), (Access::Write, "WRITE")].into_iter().filter(|it| access >= it.0);
    Xml::document(ROOT, |xml| {
        xml.user("Owner", owner);
        xml.element("AccessControlList", |xml| {
            if access == Access::ReadWithKey {
                xml.grant("Group", |xml| xml.leaf("URI", KEY_HOLDERS), "READ");
            }
            public.for_each(|(_, permission)| xml.grant("Group", everyone, permission));
            xml.grant(
                "CanonicalUser",
                |xml| ["ID", "DisplayName"].iter().for_each(|it| xml.leaf(it, owner)),
                "FULL_CONTROL",
            );
        });
    })
}
