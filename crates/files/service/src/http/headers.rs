//! Request headers that change what a write means. Ignoring one would store the wrong bytes, or
//! replace a file that the client wanted to keep.

use hyper::header::{self, HeaderMap};
use quorate_files::webhdfs::{Operation, Response};
use quorate_namespace::Change;

/// Applies the headers to an operation, or refuses it.
pub(super) fn apply(headers: &HeaderMap, operation: &mut Operation) -> Result<(), Response> {
    let (Operation::Edit(edit, _) | Operation::Upload(edit, _) | Operation::Record(edit, _)) =
        operation
    else {
        return Ok(());
    };
    let mut codings = headers.get_all(header::TRANSFER_ENCODING).iter();
    if codings.next().is_some_and(|first| !first.as_bytes().eq_ignore_ascii_case(b"chunked"))
        || codings.next().is_some()
    {
        return Err(Response::not_implemented("the only supported Transfer-Encoding is chunked"));
    }
    match (headers.get(header::IF_NONE_MATCH), &mut edit.change) {
        (Some(tag), Change::Create { options, .. }) if tag == "*" => options.overwrite = false,
        (Some(_), _) => {
            return Err(Response::bad_request("If-None-Match must be *, and needs op=CREATE"));
        }
        (None, _) => {}
    }
    let unsupported = [header::CONTENT_RANGE, header::IF_MATCH, header::IF_UNMODIFIED_SINCE];
    match unsupported.iter().find(|name| headers.contains_key(*name)) {
        Some(name) => Err(Response::bad_request(&format!("a write cannot have the header {name}"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use quorate_files::webhdfs::{Context, Request, Settings};
    use quorate_namespace::Caller;

    use super::*;

    #[test]
    fn a_write_obeys_its_headers_or_is_refused() {
        for (name, value, expected) in [
            ("transfer-encoding", "Chunked", "overwrite: true"),
            ("transfer-encoding", "gzip, chunked", "status: 501"),
            ("content-range", "bytes 8-9/10", "status: 400"),
            ("if-match", "\"1\"", "status: 400"),
            ("if-none-match", "\"1\"", "status: 400"),
            ("if-none-match", "*", "overwrite: false"),
        ] {
            let caller = Caller::default();
            let settings = &Settings::default();
            let context = Context { caller, unix_ms: 0, tls: false, host: "", settings };
            let request = Request::parse("PUT", "/webhdfs/v1/f?op=CREATE&data=true&overwrite=true");
            let mut operation = request.operation(context);
            let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
            let found = format!("{:?}", apply(&headers, &mut operation).map(|()| operation));
            assert!(found.contains(expected), "{name}: {value}: {found}");
        }
    }
}
