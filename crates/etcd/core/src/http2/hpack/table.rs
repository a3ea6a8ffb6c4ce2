//! The static table, and the dynamic table that both ends keep in sync (RFC 7541, section 2.3).

use std::collections::VecDeque;

/// The static table from appendix A. Indexes start at 1.
#[rustfmt::skip]
const STATIC: [(&str, &str); 61] = [
    (":authority", ""), (":method", "GET"), (":method", "POST"), (":path", "/"), (":path", "/index.html"), (":scheme", "http"),
    (":scheme", "https"), (":status", "200"), (":status", "204"), (":status", "206"), (":status", "304"), (":status", "400"),
    (":status", "404"), (":status", "500"), ("accept-charset", ""), ("accept-encoding", "gzip, deflate"), ("accept-language", ""),
    ("accept-ranges", ""), ("accept", ""), ("access-control-allow-origin", ""), ("age", ""), ("allow", ""), ("authorization", ""),
    ("cache-control", ""), ("content-disposition", ""), ("content-encoding", ""), ("content-language", ""), ("content-length", ""),
    ("content-location", ""), ("content-range", ""), ("content-type", ""), ("cookie", ""), ("date", ""), ("etag", ""), ("expect", ""),
    ("expires", ""), ("from", ""), ("host", ""), ("if-match", ""), ("if-modified-since", ""), ("if-none-match", ""), ("if-range", ""),
    ("if-unmodified-since", ""), ("last-modified", ""), ("link", ""), ("location", ""), ("max-forwards", ""),
    ("proxy-authenticate", ""), ("proxy-authorization", ""), ("range", ""), ("referer", ""), ("refresh", ""), ("retry-after", ""),
    ("server", ""), ("set-cookie", ""), ("strict-transport-security", ""), ("transfer-encoding", ""), ("user-agent", ""),
    ("vary", ""), ("via", ""), ("www-authenticate", ""),
];
/// How many static entries to search when looking for a matching value.
const WITH_VALUES: usize = 16;
/// The size overhead per entry (section 4.1).
const OVERHEAD_BYTES: usize = 32;

struct Entry {
    /// The name followed by the value.
    bytes: Box<[u8]>,
    name_bytes: usize,
}

impl Entry {
    fn cost(&self) -> usize {
        self.bytes.len() + OVERHEAD_BYTES
    }

    fn parts(&self) -> (&[u8], &[u8]) {
        self.bytes.split_at(self.name_bytes)
    }

    /// Whether the entry has this name and value. The lengths are compared first, because they
    /// usually differ.
    fn matches(&self, name: &[u8], value: &[u8]) -> bool {
        (self.name_bytes, self.bytes.len()) == (name.len(), name.len() + value.len())
            && self.parts() == (name, value)
    }
}

/// The dynamic table, newest entry first. Its indexes follow those of the static table.
pub(super) struct Table {
    entries: VecDeque<Entry>,
    cost: usize,
    cost_max: usize,
}

impl Table {
    pub(super) fn new(cost_max: usize) -> Self {
        Self { entries: VecDeque::new(), cost: 0, cost_max }
    }

    /// The table's capacity in bytes.
    pub(super) fn cost_max(&self) -> usize {
        self.cost_max
    }

    /// The name and value at an index.
    pub(super) fn get(&self, index: usize) -> Option<(&[u8], &[u8])> {
        let index = index.checked_sub(1)?;
        match STATIC.get(index) {
            Some((name, value)) => Some((name.as_bytes(), value.as_bytes())),
            None => self.entries.get(index - STATIC.len()).map(Entry::parts),
        }
    }

    /// The index of the entry that has this name and value.
    pub(super) fn find(&self, name: &[u8], value: &[u8]) -> Option<usize> {
        let ours = self.entries.iter().position(|entry| entry.matches(name, value));
        ours.map(|at| STATIC.len() + 1 + at).or_else(|| {
            let same = |(n, v): &(&str, &str)| (v.as_bytes(), n.as_bytes()) == (value, name);
            STATIC[..WITH_VALUES].iter().position(same).map(|at| at + 1)
        })
    }

    /// The index of any entry with this name.
    pub(super) fn find_name(&self, name: &[u8]) -> Option<usize> {
        let fixed = STATIC.iter().position(|(n, _)| n.as_bytes() == name).map(|at| at + 1);
        fixed.or_else(|| {
            let ours = self.entries.iter().position(|entry| entry.parts().0 == name);
            ours.map(|at| STATIC.len() + 1 + at)
        })
    }

    /// Adds an entry, evicting older ones as needed. If the entry exceeds the table's capacity, the
    /// table is left empty (section 4.4).
    pub(super) fn insert(&mut self, name: &[u8], value: &[u8]) {
        let entry = Entry { bytes: [name, value].concat().into(), name_bytes: name.len() };
        let cost = entry.cost();
        self.evict(self.cost_max.saturating_sub(cost));
        if cost <= self.cost_max {
            self.cost += cost;
            self.entries.push_front(entry);
        }
    }

    /// Changes the table's capacity.
    pub(super) fn resize(&mut self, cost_max: usize) {
        self.cost_max = cost_max;
        self.evict(cost_max);
    }

    fn evict(&mut self, cost_max: usize) {
        while self.cost > cost_max
            && let Some(oldest) = self.entries.pop_back()
        {
            self.cost -= oldest.cost();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Section 4: each entry has 32 bytes of overhead, and the oldest is evicted first.
    #[test]
    fn a_full_table_evicts_its_oldest_entries() {
        let mut table = Table::new(2 * (2 + OVERHEAD_BYTES));
        table.insert(b"a", b"1");
        table.insert(b"b", b"2");
        assert_eq!(table.get(62), Some((&b"b"[..], &b"2"[..])));
        assert_eq!(table.get(63), Some((&b"a"[..], &b"1"[..])));
        table.insert(b"c", b"3");
        assert_eq!(table.find(b"a", b"1"), None);
        assert_eq!(table.find(b"b", b"2"), Some(63));
        table.insert(&[b'd'; 50], b"");
        assert_eq!(table.get(62), None, "too large for the table: it is empty now");
    }

    #[test]
    fn static_table_indexes_match_rfc_7541() {
        let table = Table::new(0);
        assert_eq!(table.get(0), None);
        assert_eq!(table.get(8), Some((&b":status"[..], &b"200"[..])));
        assert_eq!(table.get(61), Some((&b"www-authenticate"[..], &b""[..])));
        assert_eq!(table.get(62), None);
        assert_eq!(table.find(b":method", b"POST"), Some(3));
        assert_eq!(table.find_name(b"content-type"), Some(31));
    }
}
