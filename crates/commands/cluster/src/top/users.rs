//! `quorate top --users`: the load of each user on each service, summed over all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_cli::admin::Address;
use quorate_cli::failure::Failure;
use quorate_cli::request;
use quorate_cli::terminal::{Table, Tone, View, bytes, left, right};
use quorate_contracts::Usage;
use quorate_management::api::access::{self as api, ByNode, NodeUsage};
use quorate_runtime::cluster::access::{ADMIN_SERVICE, UserUsage};
use serde::Serialize;
use serde_json::json;

use super::view::{rate, time};

const TIMEOUT: Duration = Duration::from_secs(25);

pub(super) fn look(via: &Address) -> Result<ByNode<NodeUsage>, Failure> {
    let help = "it needs the grant `status`, and nodes from 0.3.0 on";
    request::send(via, &api::USAGE, TIMEOUT)
        .map_err(|it| it.explain("read the load by user", help, "quorate status"))
}

#[derive(Default, Serialize)]
struct Rates {
    service: String,
    user: String,
    clients: u64,
    requests_per_s: f64,
    errors_per_s: f64,
    received_bytes_per_s: f64,
    sent_bytes_per_s: f64,
    p50_us: Option<u64>,
    p99_us: Option<u64>,
}

/// The last two samples of all nodes.
pub(super) struct Users {
    pub(super) now: Result<ByNode<NodeUsage>, Failure>,
    pub(super) before: ByNode<NodeUsage>,
    pub(super) json: bool,
}

impl Users {
    /// The users that are connected or active, the busiest first.
    fn rates(&self, now: &ByNode<NodeUsage>) -> Vec<Rates> {
        let mut all = BTreeMap::<_, (Rates, Usage)>::new();
        for (node, NodeUsage { clock_ms, users }) in
            now.iter().filter_map(|(id, it)| Some((id, it.as_ref()?)))
        {
            let before =
                self.before.get(node).and_then(Option::as_ref).filter(|it| it.clock_ms < *clock_ms);
            let earlier = before.iter().flat_map(|it| &it.users);
            let earlier =
                BTreeMap::from_iter(earlier.map(|it| ((&it.service, &it.user), it.usage)));
            for UserUsage { service, user, clients, usage } in users {
                let (rates, sum) = all.entry((service, user)).or_default();
                rates.clients += clients;
                let Some(before) = before else { continue };
                let added =
                    usage.since(&earlier.get(&(service, user)).copied().unwrap_or_default());
                let per_s = |count: u64| count as f64 * 1e3 / (clock_ms - before.clock_ms) as f64;
                rates.requests_per_s += per_s(added.requests);
                rates.errors_per_s += per_s(added.errors);
                rates.received_bytes_per_s += per_s(added.received_bytes);
                rates.sent_bytes_per_s += per_s(added.sent_bytes);
                *sum = sum.plus(&added);
            }
        }
        let complete = |((service, user), (rates, sum)): ((&String, &String), (Rates, Usage))| {
            let quantile =
                |share| (sum.durations.count() > 0).then(|| sum.durations.quantile_us(share));
            Rates {
                service: service.clone(),
                user: user.clone(),
                p50_us: quantile(0.5),
                p99_us: quantile(0.99),
                ..rates
            }
        };
        let is_active = |it: &Rates| it.clients > 0 || it.requests_per_s > 0.0;
        let mut all = Vec::from_iter(all.into_iter().map(complete).filter(is_active));
        all.sort_by(|a, b| b.requests_per_s.total_cmp(&a.requests_per_s));
        all
    }
}

impl View for Users {
    type Update = Result<ByNode<NodeUsage>, Failure>;

    const KEYS: &str = "";

    fn take(&mut self, update: Self::Update) {
        if let Ok(before) = std::mem::replace(&mut self.now, update) {
            self.before = before;
        }
    }

    fn text(&self, colours: bool, lines: usize) -> String {
        let now = match &self.now {
            Ok(now) => now,
            Err(failure) => return failure.to_string(),
        };
        let down =
            Vec::from_iter(now.iter().filter(|(_, it)| it.is_none()).map(|(id, _)| id.to_string()));
        let rates = self.rates(now);
        if self.json {
            return json!({ "users": rates, "down": down }).to_string();
        }
        let mut table = Table::new([
            left("user"),
            left("service"),
            right("requests/s"),
            right("errors/s"),
            right("in/s"),
            right("out/s"),
            right("p50"),
            right("p99"),
            right("clients"),
        ]);
        for it in rates.iter().take(lines.saturating_sub(2)) {
            table.row([
                if it.user.is_empty() { "-" } else { &it.user }.into(),
                it.service.as_str().into(),
                rate(it.requests_per_s),
                rate(it.errors_per_s),
                bytes(it.received_bytes_per_s as u64).into(),
                bytes(it.sent_bytes_per_s as u64).into(),
                time(it.p50_us),
                time(it.p99_us),
                if it.service == ADMIN_SERVICE { "-".into() } else { it.clients.into() },
            ]);
        }
        let missing = (!down.is_empty())
            .then(|| format!("\nwithout {}, which did not answer", down.join(", ")));
        table.text(colours) + &missing.map(|it| Tone::Faint.paint(&it, colours)).unwrap_or_default()
    }

    fn press(&mut self, _: char) {}
}
