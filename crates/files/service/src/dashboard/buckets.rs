//! The routes of the dashboard's S3 page. They make S3 requests in the name of the dashboard's user,
//! so grants, policies and locks apply as on the S3 port.
//!
//! | request | effect |
//! | --- | --- |
//! | `/dashboard/s3/`, `/dashboard/s3/TARGET` | the S3 request with the same method, query and body |
//! | `GET /dashboard/s3/BUCKET/size` | the bucket's `ContentSummary`, if the user may list all of it |
//! | `POST /dashboard/s3/TARGET/link/SECONDS` | a presigned URL, if the user may read the object |
//!
//! `TARGET` is `BUCKET` or `BUCKET/KEY`, encoded as one segment, because browsers resolve `..` in paths.

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Extension, FromRequestParts, Path, Request};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use quorate_admin::{ApiError, AuditDetail, Dashboard, Peer, ReadWithGrant, Serve, json_response};
use quorate_namespace::objects::is_bucket_name;
use quorate_runtime::cluster::users::Login;
use quorate_runtime::config::Caller;
use quorate_runtime::os::unix_ms;
use quorate_s3::{LINK_SECONDS_MAX, Served, encode, presign};
use serde_json::json;

use crate::api;
use crate::file_system::FileSystem;
use crate::http::s3::{DashboardUser, GRANT};

const OF_REQUEST: [HeaderName; 4] =
    [header::CONTENT_TYPE, header::CONTENT_LENGTH, header::IF_NONE_MATCH, header::RANGE];
const OF_RESPONSE: [HeaderName; 2] = [header::CONTENT_LENGTH, header::CONTENT_RANGE];
/// Headers that make a browser save an object and never render it as a page, whatever the object's own
/// headers say.
const DOWNLOAD: [(HeaderName, &str); 4] = [
    (header::CONTENT_TYPE, "application/octet-stream"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'"),
    (header::CACHE_CONTROL, "no-store"),
];

type Answer = Result<Response, ApiError>;

pub(super) fn routes() -> Router<Dashboard> {
    Router::new()
        .serve(api::BUCKETS, list_buckets)
        .serve(api::S3_GET, pass_on)
        .serve(api::S3_PUT, pass_on)
        .serve(api::S3_DELETE, pass_on)
        .serve(api::S3_SIZE, size)
        .serve(api::S3_LINK, link)
}

/// A caller who may use S3.
struct Client {
    dashboard: Dashboard,
    files: FileSystem,
    user: DashboardUser,
}

impl FromRequestParts<Dashboard> for Client {
    type Rejection = ApiError;

    async fn from_request_parts(head: &mut Parts, dashboard: &Dashboard) -> Result<Self, ApiError> {
        dashboard.check_shows_data()?;
        let caller = head.extensions.get::<Caller>().ok_or(ApiError::forbidden("log in first"))?;
        let login = head.extensions.get::<Login>().cloned();
        let name = caller.name.clone();
        if !login.as_ref().map_or(dashboard.has_all(caller), |it| it.user.may_enter(GRANT.name)) {
            let cause = format!("this needs the grant `s3`, which {name} does not have");
            return Err(ApiError::forbidden(cause));
        }
        let address = head.extensions.get::<ConnectInfo<Peer>>().map(|peer| peer.address.ip());
        let files = dashboard.admin().export().await?;
        let user = DashboardUser { name, login, address, has_tls: dashboard.has_tls() };
        Ok(Self { dashboard: dashboard.clone(), files, user })
    }
}

impl Client {
    async fn send(
        &self,
        method: Method,
        target: &str,
        query: &str,
        mut request: Request,
    ) -> Answer {
        let uri = format!("{}?{query}", path_of(target));
        *request.method_mut() = method;
        *request.uri_mut() = uri.parse().map_err(|_| ApiError::invalid("the name is too long"))?;
        self.files.call_s3(self.user.clone(), request).await.map_err(|_| ApiError::unanswered())
    }

    async fn read(&self, target: &str, query: &str) -> Answer {
        self.send(Method::GET, target, query, Request::default()).await
    }

    async fn exists(&self, bucket: &str) -> Result<bool, ApiError> {
        Ok(self.send(Method::HEAD, bucket, "", Request::default()).await?.status().is_success())
    }
}

/// The path of an S3 request. It keeps the key's slashes, unless a client would then resolve dots.
fn path_of(target: &str) -> String {
    let has_dots = target.split('/').any(|name| matches!(name, "." | ".."));
    let names = target.splitn(if has_dots { 2 } else { usize::MAX }, '/');
    names.flat_map(|name| ["/".to_owned(), encode(name)]).collect()
}

/// Turns a response into a download. It keeps only the status, the body and the headers in `OF_RESPONSE`.
fn as_download(response: Response, target: &str) -> Response {
    let (head, body) = response.into_parts();
    let name = encode(target.rsplit('/').next().unwrap_or_default());
    let saved_as = [(header::CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{name}"))];
    let mut download = (head.status, DOWNLOAD, saved_as, body).into_response();
    download.headers_mut().extend(chosen(&head.headers, &OF_RESPONSE));
    download
}

fn chosen(all: &header::HeaderMap, names: &[HeaderName]) -> Vec<(HeaderName, HeaderValue)> {
    names.iter().filter_map(|name| Some((name.clone(), all.get(name)?.clone()))).collect()
}

async fn list_buckets(client: Client, uri: axum::http::Uri) -> Answer {
    Ok(as_download(client.read("", uri.query().unwrap_or_default()).await?, "buckets"))
}

async fn pass_on(client: Client, Path(target): Path<String>, request: Request) -> Answer {
    let (head, body) = request.into_parts();
    let query = head.uri.query().unwrap_or_default();
    // S3 reports success if the bucket already exists. Refuse instead, so that the user does not mistake an
    // existing bucket for a new one.
    let is_creation = head.method == Method::PUT && query.is_empty() && is_bucket_name(&target);
    if is_creation && client.exists(&target).await? {
        return Err(ApiError::conflict("a bucket or a directory of files has this name already"));
    }
    let mut request = Request::new(body);
    request.headers_mut().extend(chosen(&head.headers, &OF_REQUEST));
    let response = client.send(head.method.clone(), &target, query, request).await?;
    let operation = response.extensions().get::<Served>().map_or("", |served| served.operation);
    let is_download = operation == "GetObject" && response.status().is_success();
    let detail = (is_download || !head.method.is_safe())
        .then(|| Extension(AuditDetail(format!("{operation} {query}").trim_end().to_owned())));
    Ok((detail, Extension(ReadWithGrant(GRANT.name)), as_download(response, &target))
        .into_response())
}

async fn size(client: Client, Path(bucket): Path<String>) -> Answer {
    if !is_bucket_name(&bucket) {
        return Err(ApiError::invalid("this is not a bucket's name"));
    }
    let listing = client.read(&bucket, "list-type=2&max-keys=1").await?;
    if !listing.status().is_success() {
        return Ok(as_download(listing, &bucket));
    }
    let target = format!("/webhdfs/v1/{bucket}?op=GETCONTENTSUMMARY");
    let reply = client
        .files
        .call("", "GET", &target, Bytes::new())
        .await
        .map_err(|_| ApiError::unanswered())?;
    let status = StatusCode::from_u16(reply.status).map_err(|_| ApiError::unanswered())?;
    Ok(json_response(status, String::from_utf8_lossy(&reply.body)))
}

async fn link(client: Client, Path((target, seconds)): Path<(String, u32)>) -> Answer {
    let Some(login) = &client.user.login else {
        let cause = "a link is signed with a user's key, and this cluster has no users; run `aws s3 presign`";
        return Err(ApiError::conflict(cause));
    };
    let is_object = target.split_once('/').is_some_and(|(_, key)| !key.is_empty());
    if !is_object || !(1..=LINK_SECONDS_MAX).contains(&i64::from(seconds)) {
        let cause = "a link names an object, and lasts from a second to a week";
        return Err(ApiError::invalid(cause));
    }
    let found = client.send(Method::HEAD, &target, "", Request::new(Body::empty())).await?;
    let port = client.dashboard.admin().status().await?.ports.remove("s3");
    let port = match (found.status(), port) {
        (StatusCode::OK, Some(port)) => port,
        (StatusCode::FORBIDDEN, _) => {
            let cause = format!("{} may not read this object", login.user.name);
            return Err(ApiError::forbidden(cause));
        }
        (StatusCode::NOT_FOUND, _) => return Err(ApiError::not_found("there is no such object")),
        _ => return Err(ApiError::unavailable("S3 is not available on this node")),
    };
    if login.session().is_some() {
        return Err(ApiError::conflict(
            "a link would end with your session; make one with `aws s3 presign`",
        ));
    }
    let key = login.credential();
    let path = path_of(&target);
    let query = presign(
        &port.address,
        &path,
        &key.access_key,
        &key.secret_key,
        &client.files.s3_region(),
        unix_ms().cast_signed(),
        seconds,
    );
    let scheme = if port.tls { "https" } else { "http" };
    let link = json!({ "url": format!("{scheme}://{}{path}?{query}", port.address) });
    Ok(([(header::CACHE_CONTROL, "no-store")], json_response(StatusCode::OK, link)).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_survives_a_client_that_resolves_dots() {
        for (target, path) in [
            ("", "/"),
            ("photos", "/photos"),
            ("photos/a b/<c>?.txt", "/photos/a%20b/%3Cc%3E%3F.txt"),
            ("photos/a//b/", "/photos/a//b/"),
            ("photos/a/../b", "/photos/a%2F..%2Fb"),
        ] {
            assert_eq!(path_of(target), path);
        }
    }
}
