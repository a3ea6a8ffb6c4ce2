//! The interface that a service implements to run in the chain scenario.

use quorate_chain::Config;
use quorate_checker::HistoryOf;
use quorate_checker::models::Kv;
use quorate_contracts::{ChainService, NodeId, Random, Service, Time};

use super::fault_profile::FaultProfile;
use crate::Failure;

pub(super) type RequestOf<W> = <<W as Workload>::Service as Service>::Request;
pub(super) type MessageOf<W> =
    quorate_chain::Message<<<W as Workload>::Service as Service>::Message>;
pub(super) type ReplyOf<W> = <<W as Workload>::Service as Service>::Reply;

/// A service and its clients.
pub(super) trait Workload: 'static {
    type Service: ChainService<Message: Clone + std::fmt::Debug>;

    /// The scenario's name.
    const NAME: &str;

    /// Whether the scenario makes the replicas' states differ on purpose.
    const DIVERGES: bool = false;

    fn new(random: Random, profile: &FaultProfile) -> Self;

    /// Builds a node's service. `generation` has a different value each time the node starts.
    fn service(config: &Config, generation: u64) -> Self::Service;

    /// Whether the service has writes that a graceful shutdown waits for.
    fn is_busy(service: &Self::Service) -> bool;

    /// Returns the requests to send and their destinations.
    fn act(&mut self, now: Time) -> Vec<(NodeId, RequestOf<Self>)>;

    /// Records and checks a reply.
    fn receive(&mut self, now: Time, reply: ReplyOf<Self>) -> Result<(), Failure>;

    /// Notifies the clients that a node has started or crashed.
    fn set_running(&mut self, _node: NodeId, _is_running: bool) {}

    /// Stops the clients from making new calls, but lets pending calls finish.
    fn stop(&mut self);

    /// Whether the clients have received all outstanding replies and messages.
    fn are_idle(&self) -> bool;

    /// The number of acknowledged writes.
    fn writes(&self) -> u64;

    fn history(&self) -> &HistoryOf<Kv>;
}
