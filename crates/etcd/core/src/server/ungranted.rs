//! Explains why a user's prefixes do not cover a request, and finds the prefix that would allow it.

use super::call::Request;
use super::rights::{Confined, Rights};
use crate::messages::etcdserverpb as pb;
use crate::messages::etcdserverpb::request_op::Request as Op;
use crate::prefix_end;

/// The part of a request that a user's prefixes do not cover.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ungranted {
    /// A description of the refused action.
    pub action: String,
    /// The longest prefix that would allow the action, or `None` if the action needs access to all keys.
    pub prefix: Option<String>,
}

impl Ungranted {
    fn whole(action: &str) -> Self {
        Self { action: action.into(), prefix: None }
    }
}

impl Rights {
    /// Explains the refusal of a call, if the user's prefixes refuse it.
    pub fn ungranted(&self, request: &Request) -> Option<Ungranted> {
        let user = self.confined().filter(|user| !user.allows(request))?;
        let keys = match request {
            Request::Range(it)
            | Request::RangePiece { range: it, .. }
            | Request::RangeBytes(it, _) => user.missing("get", &it.key, &it.range_end),
            Request::Put(put) => user.missing("put", &put.key, &[]),
            Request::DeleteRange(it) => user.missing("delete", &it.key, &it.range_end),
            Request::Txn(txn) => user.missing_in(txn),
            Request::LeaseGrant(_) | Request::LeaseRevoke(_) | Request::LeaseTimeToLive(_) => None,
            Request::Compact(_) => Some(Ungranted::whole("compact")),
            Request::LeaseLeases(_) => Some(Ungranted::whole("list the leases")),
            _ => Some(Ungranted::whole("a call that concerns the whole store")),
        };
        keys.or_else(|| Some(Ungranted::whole("use a lease that is not the user's")))
    }

    /// Explains the refusal of a watch, if the user's prefixes refuse it.
    pub fn ungranted_watch(&self, request: &pb::WatchRequest) -> Option<Ungranted> {
        use pb::watch_request::RequestUnion::CreateRequest;
        let Some(CreateRequest(create)) = &request.request_union else { return None };
        self.confined()?.missing("watch", &create.key, &create.range_end)
    }
}

impl Confined<'_> {
    fn missing(self, verb: &str, key: &[u8], end: &[u8]) -> Option<Ungranted> {
        const SHOWN_BYTES_MAX: usize = 256;
        let writes = matches!(verb, "put" | "delete");
        if self.has_keys(key, end) || (!writes && self.may_read(key, end)) {
            return None;
        }
        let shown = |key: &[u8]| {
            String::from_utf8_lossy(&key[..key.len().min(SHOWN_BYTES_MAX)]).into_owned()
        };
        let (range, shared) = match end {
            [] => (String::new(), key.len()),
            _ if *end == *prefix_end(key) => (" and what starts with it".into(), key.len()),
            [0] => (" and all later keys".into(), 0),
            _ => (
                format!(" up to {}", shown(end)),
                key.iter().zip(end).take_while(|(a, b)| a == b).count(),
            ),
        };
        let text = key[..shared.min(SHOWN_BYTES_MAX)].utf8_chunks().next().map(|it| it.valid());
        let prefix = text.and_then(|text| text.split(char::is_control).next());
        let prefix = prefix.filter(|prefix| !prefix.is_empty()).map(Into::into);
        Some(Ungranted { action: format!("{verb} {}{range}", shown(key)), prefix })
    }

    fn missing_in(self, txn: &pb::TxnRequest) -> Option<Ungranted> {
        let compared =
            txn.compare.iter().find_map(|it| self.missing("compare", &it.key, &it.range_end));
        compared.or_else(|| {
            txn.success.iter().chain(&txn.failure).find_map(|op| match op.request.as_ref()? {
                Op::RequestRange(it) => self.missing("get", &it.key, &it.range_end),
                Op::RequestPut(put) => self.missing("put", &put.key, &[]),
                Op::RequestDeleteRange(it) => self.missing("delete", &it.key, &it.range_end),
                Op::RequestTxn(nested) => self.missing_in(nested),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_named_prefix_allows_the_request() {
        let with = |prefix: Option<&str>| Rights {
            prefixes: prefix.map(|prefix| vec![prefix.into()]),
            ..Rights::default()
        };
        for (key, end, expected) in [
            (&b"/web/a"[..], &b""[..], Some("/web/a")),
            (b"/app", b"/apq", Some("/app")),
            (b"/web/a", b"/web/c", Some("/web/")),
            (b"/web/\xff\x01", b"", Some("/web/")),
            (b"/web", b"\0", None),
            (b"\0", b"\0", None),
        ] {
            let range =
                pb::RangeRequest { key: key.into(), range_end: end.into(), ..Default::default() };
            let request = Request::Range(range);
            let refused = with(Some("/app/")).ungranted(&request).unwrap();
            assert_eq!(refused.prefix.as_deref(), expected, "{refused:?}");
            assert_eq!(with(expected).ungranted(&request), None);
        }
    }
}
