//! gRPC call counters, by method and status code.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::rc::Rc;

use quorate_etcd::Code;
use quorate_etcd::grpc::OPEN_CLIENT;

use super::connections::{CallGuard, Client};
use super::methods::{Kind, ROUTES};

/// Methods that are not available through the JSON gateway.
const GRPC_ONLY: [&str; 4] = [
    "/etcdserverpb.KV/RangeStream",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
    OPEN_CLIENT,
];

/// Totals since the node started.
pub(super) struct Counters {
    /// The counters for each method, keyed by path. Unknown methods are not counted, so clients
    /// cannot grow this map.
    methods: BTreeMap<&'static str, Rc<Method>>,
    /// Bytes received over HTTP/2.
    pub(super) received: Cell<u64>,
    /// Bytes sent over HTTP/2.
    pub(super) sent: Cell<u64>,
}

/// The counters of one method.
#[derive(Clone)]
pub(super) struct Method {
    pub(super) path: &'static str,
    /// The method name without the service.
    name: &'static str,
    is_stream: bool,
    started: Cell<u64>,
    /// The number of finished calls for each status code. `None` stands for the OK status.
    handled: RefCell<Vec<(Option<Code>, u64)>>,
}

impl Method {
    fn new(path: &'static str) -> Self {
        Self {
            path,
            name: path.rsplit('/').next().unwrap_or(path),
            is_stream: Kind::of(path).is_some(),
            started: Cell::default(),
            handled: RefCell::default(),
        }
    }

    fn count_outcome(&self, code: Option<Code>, calls: u64) {
        let mut handled = self.handled.borrow_mut();
        match handled.iter_mut().find(|(known, _)| *known == code) {
            Some((_, count)) => *count += calls,
            None => handled.push((code, calls)),
        }
    }
}

impl Default for Counters {
    fn default() -> Self {
        let methods = ROUTES.into_iter().map(|(_, method)| method).chain(GRPC_ONLY);
        Self {
            methods: methods.map(|method| (method, Rc::new(Method::new(method)))).collect(),
            received: Cell::default(),
            sent: Cell::default(),
        }
    }
}

/// A copy of one thread's counters.
pub(super) struct CounterSnapshot {
    methods: Vec<Method>,
    received: u64,
    sent: u64,
}

impl Counters {
    pub(super) fn copy(&self) -> CounterSnapshot {
        let methods = self.methods.values().map(|method| Method::clone(method)).collect();
        CounterSnapshot { methods, received: self.received.get(), sent: self.sent.get() }
    }

    /// Adds up the counters of all threads.
    pub(super) fn sum(threads: Vec<CounterSnapshot>) -> Self {
        let sum = Self::default();
        for CounterSnapshot { methods, received, sent } in threads {
            sum.received.update(|bytes| bytes + received);
            sum.sent.update(|bytes| bytes + sent);
            for (total, method) in sum.methods.values().zip(methods) {
                total.started.update(|calls| calls + method.started.get());
                for (code, calls) in method.handled.take() {
                    total.count_outcome(code, calls);
                }
            }
        }
        sum
    }

    /// Looks up a method by its path.
    pub(super) fn method(&self, path: &str) -> Option<Rc<Method>> {
        self.methods.get(path).cloned()
    }

    /// Counts the start of a call.
    pub(super) fn begin(&self, path: &str) -> CallInFlight {
        CallInFlight::begin(self.method(path))
    }

    /// Formats the counters for Prometheus, using the same metric names as Go's gRPC servers.
    pub(super) fn text(&self) -> String {
        let mut started = "# TYPE grpc_server_started_total counter\n".to_string();
        let mut handled = "# TYPE grpc_server_handled_total counter\n".to_string();
        for (path, method) in &self.methods {
            let (service, name) = path[1..].split_once('/').unwrap_or_default();
            let kind = Kind::of(path).map_or("unary", Kind::name);
            let labels =
                format!("grpc_method=\"{name}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"");
            let _ =
                writeln!(started, "grpc_server_started_total{{{labels}}} {}", method.started.get());
            for (code, count) in method.handled.borrow().iter() {
                let code = code.map_or("OK".to_string(), |code| format!("{code:?}"));
                let _ = writeln!(
                    handled,
                    "grpc_server_handled_total{{grpc_code=\"{code}\",{labels}}} {count}"
                );
            }
        }
        started + &handled
    }
}

/// A call in flight. If it is dropped without an outcome, it counts as cancelled.
pub(super) struct CallInFlight {
    method: Cell<Option<Rc<Method>>>,
    /// A guard that counts the call as in flight in the client's statistics.
    under_way: Option<CallGuard>,
}

impl CallInFlight {
    /// Counts the start of a call to this method.
    pub(super) fn begin(method: Option<Rc<Method>>) -> Self {
        if let Some(method) = &method {
            method.started.set(method.started.get() + 1);
        }
        Self { method: Cell::new(method), under_way: None }
    }

    /// Adds the call to the given client's statistics.
    pub(super) fn attach_to(mut self, client: &Rc<Client>) -> Self {
        let method = self.method.get_mut();
        let (name, is_stream) = method.as_ref().map_or(("", false), |m| (m.name, m.is_stream));
        self.under_way = Some(client.begin_call(name, is_stream));
        self
    }

    /// Records the call's outcome, unless an outcome has already been recorded.
    pub(super) fn finish(&self, code: Option<Code>) {
        if let Some(method) = self.method.take() {
            method.count_outcome(code, 1);
            let has_failed = code.is_some_and(|it| it != Code::Canceled);
            self.under_way.iter().for_each(|call| call.has_failed.set(has_failed));
        }
    }
}

impl Drop for CallInFlight {
    fn drop(&mut self) {
        self.finish(Some(Code::Canceled));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KV-8: each call is counted under exactly one status code, because alerts written for etcd
    /// rely on these counts.
    #[test]
    fn only_the_first_outcome_of_a_call_counts() {
        let counts = Counters::default();
        let put = "/etcdserverpb.KV/Put";
        counts.begin(put).finish(None);
        counts.begin(put).finish(Some(Code::Unavailable));
        let call = counts.begin(put);
        call.finish(None);
        call.finish(Some(Code::Internal));
        drop(call);
        drop(counts.begin("/etcdserverpb.Watch/Watch"));
        drop(counts.begin("/made.Up/Method"));
        let other_thread = Counters::default();
        other_thread.begin(put).finish(None);
        let text = Counters::sum(vec![counts.copy(), other_thread.copy()]).text();
        let put = "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"";
        let watch =
            "grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"";
        for line in [
            format!("grpc_server_started_total{{{put}}} 4"),
            format!("grpc_server_handled_total{{grpc_code=\"OK\",{put}}} 3"),
            format!("grpc_server_handled_total{{grpc_code=\"Unavailable\",{put}}} 1"),
            format!("grpc_server_handled_total{{grpc_code=\"Canceled\",{watch}}} 1"),
        ] {
            assert!(text.contains(&format!("\n{line}\n")), "{line}: {text}");
        }
        assert!(!text.contains("made.Up") && !text.contains("Internal"), "{text}");
    }
}
