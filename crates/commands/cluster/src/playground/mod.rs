//! `quorate up --playground`: a web page for injecting faults into a local cluster. A workload runs
//! in the background, and its history is checked for linearizability.
//!
//! ```text
//!  page ──key──▶ web ──▶ acts ──▶ processes: stop, kill, pause, resume, start; slow a disk
//!                 │
//!                 └────▶ relay ─▶ links between members: cut, heal
//!  load ── clients at work on the key/value store ──▶ record ──▶ judge ──▶ "linearizable so far: ..."
//! ```
//!
//! | file | what it does |
//! | --- | --- |
//! | `actions` | actions on a node's process |
//! | `relay` | a proxy between the members that can cut links |
//! | `batches` | the history, in batches that can be checked independently (pure) |
//! | `judge` | checks each batch and sums up the results |
//! | `load` | the clients |
//! | `web` | the page, its API and its authentication |
//!
//! The nodes are ordinary `quorate serve` processes, except that disk latency can be injected
//! through a control file. The playground listens only on loopback and requires a secret key that
//! is generated for each run. This prevents other web pages and other local users from stopping a
//! node.

mod actions;
mod batches;
mod judge;
mod load;
mod relay;
mod web;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use quorate_cli::cluster::NodeEntry;
use quorate_cli::data_dir::random_id;
use quorate_cli::failure::{Failure, Kind};
use quorate_runtime::threads::sync::lock;
use quorate_server::unix_ms;
use serde::Serialize;
use tokio::sync::{mpsc, oneshot};

use judge::Tally;
use relay::Cuts;

pub(crate) use actions::{NodeAction, delay_file};

/// The maximum number of queued actions. `quorate up` executes them one at a time.
const ORDERS_MAX: usize = 16;
/// The number of past actions that the page lists.
const STORY_MAX: usize = 60;

/// A request to perform an action on a node, with a channel for returning the result.
pub(crate) struct ActionRequest {
    pub(crate) act: NodeAction,
    pub(crate) answer: oneshot::Sender<Result<String, String>>,
}

/// A completed action and its timestamp, in milliseconds since the Unix epoch.
#[derive(Clone, Serialize)]
struct Done {
    at: u64,
    text: String,
}

/// State shared by all parts of the playground.
#[derive(Clone, Default)]
struct Shared {
    cuts: Cuts,
    tally: Arc<Mutex<Tally>>,
    story: Arc<Mutex<VecDeque<Done>>>,
}

impl Shared {
    fn tally(&self) -> Tally {
        lock(&self.tally).clone()
    }

    fn log_action(&self, text: &str) {
        let mut story = lock(&self.story);
        story.push_back(Done { at: unix_ms(), text: text.to_owned() });
        if story.len() > STORY_MAX {
            story.pop_front();
        }
    }
}

/// A running playground.
pub(crate) struct Playground {
    orders: mpsc::Receiver<ActionRequest>,
    shared: Shared,
    directory: Arc<Path>,
    servers: Vec<String>,
    /// The page's URL, including the key.
    pub(crate) url: String,
}

impl Playground {
    /// Starts the web server and the relays on a separate thread. Call this before starting the nodes.
    pub(crate) fn open(
        directory: &Path,
        nodes: &[NodeEntry],
        page: SocketAddr,
    ) -> Result<Self, Failure> {
        let what = "open the playground";
        let failed = |error: std::io::Error| {
            let help = "are its ports in use? choose others with --port-offset";
            Failure::new(Kind::Unreachable, what, error, help)
        };
        let random = || random_id("generate the playground's key");
        let key = format!("{:016x}{:016x}", random()?, random()?);
        let shared = Shared::default();
        let directory: Arc<Path> = directory.into();
        let (sender, orders) = mpsc::channel(ORDERS_MAX);
        let runtime = quorate_cli::process::runtime().map_err(failed)?;
        let _entered = runtime.enter();
        let relays = relay::open(nodes, &shared.cuts).map_err(failed)?;
        let listener = bind(page).map_err(failed)?;
        let web = web::Web::new(directory.clone(), key.clone(), shared.clone(), sender);
        drop(_entered);
        let serve = async move {
            relays.into_iter().for_each(|relay| drop(tokio::spawn(relay)));
            web.serve(listener).await;
        };
        std::thread::Builder::new()
            .name("playground".to_owned())
            .spawn(move || runtime.block_on(serve))
            .map_err(failed)?;
        let servers = nodes.iter().filter_map(|node| node.etcd).map(|at| at.to_string()).collect();
        Ok(Self { orders, shared, directory, servers, url: format!("http://{page}/#{key}") })
    }

    /// Starts the workload and the checker. Call this once all nodes are serving requests.
    pub(crate) fn begin(&self) -> Result<(), Failure> {
        load::begin(self.servers.clone(), self.directory.clone(), self.shared.clone()).map_err(
            |error| {
                let help = "check the limits of threads and open files";
                Failure::new(Kind::Data, "start the playground's clients", error, help)
            },
        )
    }

    /// Waits for the next action requested from the web page.
    pub(crate) async fn order(&mut self) -> Option<ActionRequest> {
        self.orders.recv().await
    }
}

/// Binds a listener. This is done before the server thread starts, so that a port conflict is
/// reported immediately.
fn bind(address: SocketAddr) -> std::io::Result<tokio::net::TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    tokio::net::TcpListener::from_std(listener)
}
