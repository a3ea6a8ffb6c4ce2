//! Runs the attempts of a change of an instance's number of shards. `quorate_chain::Instances::duty` says which node
//! does what, and `quorate_redis::Mover` moves the keys, on a thread of its own.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_chain::{Cluster, Duty, Instances};
use quorate_contracts::Time;
use quorate_redis::{CLOSE_WITHIN, Guards, MoveFailure, MoveStep, Mover, MoverConfig};
use quorate_runtime::os::random_u64;
use quorate_runtime::threads::event_loop::RestartableThread;
use quorate_runtime::threads::tasks::spawn_local;
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout, timeout_at};

use super::Stored;
use crate::chains::InstanceChains;
use crate::connections::Connections;
use crate::gateway::NodeFacts;
use crate::links::Links;

/// How often a node checks a resharding, and repeats an edit of the records that has failed.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// One attempt to replace the chains with this id.
#[derive(Clone)]
struct Attempt {
    name: String,
    id: u32,
    number: u32,
}

impl Attempt {
    fn is_running(&self, instances: &Instances) -> bool {
        instances.is_running(&self.name, self.id, self.number)
    }
}

/// Does this node's duties, one at a time for each instance, until the node stops.
pub(crate) async fn run(mut node: NodeFacts, chains: InstanceChains) {
    let busy = Rc::new(RefCell::new(BTreeSet::new()));
    loop {
        let state = node.instances.borrow_and_update().clone();
        let changing =
            Vec::from_iter(state.instances.current().filter(|(_, it)| it.resharding.is_changing));
        for &(name, instance) in &changing {
            let Some(duty) = chains.duty(&state.instances, name, node.dialler.node()) else {
                continue;
            };
            if !busy.borrow_mut().insert(name.clone()) {
                continue;
            }
            let attempt = Attempt {
                name: name.clone(),
                id: instance.id,
                number: instance.resharding.attempts,
            };
            let node = node.clone();
            let chains = chains.clone();
            let busy = busy.clone();
            spawn_local(async move {
                carry_out(duty, &attempt, &node, &chains).await;
                busy.borrow_mut().remove(&attempt.name);
            });
        }
        let wait_max = if changing.is_empty() { Duration::MAX } else { CHECK_EVERY };
        tokio::select! {
            changed = timeout(wait_max, node.instances.changed()) => if let Ok(Err(_)) = changed { return },
            _ = node.is_stopping.wait_for(|is_stopping| *is_stopping) => return,
        }
    }
}

async fn carry_out(duty: Duty, attempt: &Attempt, node: &NodeFacts, chains: &InstanceChains) {
    let name = &attempt.name;
    let own = node.dialler.node();
    let outcome = match duty {
        Duty::Begin | Duty::Replace => {
            let prepare = |instances: &mut Instances, cluster: &Cluster<'_>| match instances
                .duty(name, own, cluster)
            {
                Some(Duty::Begin) => instances.begin_attempt(name, own),
                Some(Duty::Replace) => {
                    let failure = MoveFailure::transient("the node of a new shard has failed");
                    fail(name, &failure, instances, cluster);
                }
                _ => {}
            };
            _ = chains.change_readable(prepare).await;
            return;
        }
        Duty::Move(_) => move_on_thread(attempt, node).await,
        Duty::Abandon(_) => Err(MoveFailure::transient("the node that moved the keys has failed")),
    };
    // The old shards may stay frozen until the record holds the attempt's outcome.
    while attempt.is_running(&chains.current()) {
        let end = |instances: &mut Instances, cluster: &Cluster<'_>| {
            let is_running = attempt.is_running(instances);
            match &outcome {
                _ if !is_running => {}
                Ok(()) => switch(name, instances),
                Err(failure) => fail(name, failure, instances, cluster),
            }
            is_running
        };
        match (chains.change_readable(end).await, &outcome) {
            (Err(_), _) => sleep(CHECK_EVERY).await,
            (Ok(false), _) => return,
            (Ok(true), Ok(())) => {
                tracing::info!(name, "has moved the keys of a Redis instance to new shards")
            }
            (Ok(true), Err(MoveFailure { cause, .. })) => {
                tracing::warn!(
                    name,
                    cause,
                    "an attempt to change the shards of a Redis instance has failed"
                );
            }
        }
    }
}

fn fail(name: &str, failure: &MoveFailure, instances: &mut Instances, cluster: &Cluster<'_>) {
    let retry_id = match random_u64() {
        Ok(id) if !failure.is_final => Some(instances.unused_id(id as u32)),
        _ => None,
    };
    instances.fail_attempt(name, &failure.cause, retry_id, cluster);
}

fn switch(name: &str, instances: &mut Instances) {
    // Clients may have been recorded since the change began.
    let client_kinds = Stored::of(name, &instances.live[name]).unwrap_or_default().client_kinds;
    instances.switch(name);
    if let Some(instance) = instances.live.get_mut(name)
        && let Ok(stored) = Stored::of(name, instance)
    {
        instance.settings = serde_json::json!(Stored { client_kinds, ..stored }).to_string();
    }
}

async fn move_on_thread(attempt: &Attempt, node: &NodeFacts) -> Result<(), MoveFailure> {
    let (report, outcome) = oneshot::channel();
    let (attempt, node) = (attempt.clone(), node.clone());
    let main = async move || {
        _ = report.send(move_keys(&attempt, &node).await);
        Ok(())
    };
    _ = RestartableThread::new("redis mover").run(main).await;
    outcome.await.unwrap_or_else(|_| Err(MoveFailure::transient("the mover's thread has failed")))
}

async fn move_keys(attempt: &Attempt, node: &NodeFacts) -> Result<(), MoveFailure> {
    let name = &attempt.name;
    let ended = || MoveFailure::transient("it was cancelled, or its node has stopped");
    let state = node.instances.borrow().clone();
    let (old, new) =
        state.instances.live.get(name).zip(state.instances.next(name)).ok_or_else(ended)?;
    let had_shards = Stored::of(name, old).is_ok_and(|stored| stored.is_cluster);
    let mut mover = Mover::new(MoverConfig {
        attempt: attempt.number,
        id: random_u64().map_err(|error| MoveFailure::transient(error.to_string()))?,
        guards: Guards { needs_password: false, ..node.guards },
        sources: old.shards.len(),
        targets: new.shards.len(),
        // Only a router can migrate its clients to the new shards, so all other clients need time to
        // reconnect through one.
        freeze_from: if had_shards { Time::ZERO } else { Time::ZERO + 2 * CLOSE_WITHIN },
    });
    let mut links = Links::new(node.dialler.clone());
    let shards =
        [old, new].into_iter().flat_map(|it| (0..it.shards.len()).map(move |shard| (it, shard)));
    for (number, (instance, shard)) in shards.enumerate() {
        if number > 0 || !old.is_first_chain(name) {
            links.chains.insert(number, instance.chain(name, shard));
        }
        let row = &instance.shards[shard];
        mover.set_replicas(number, row.primary, &Vec::from_iter(row.nodes.iter().copied()));
    }
    let waker = Arc::<Notify>::default();
    let mut connections = Connections::new(Vec::new(), usize::MAX / 2, waker.clone());
    let started = Instant::now();
    while attempt.is_running(&node.instances.borrow().instances) && !*node.is_stopping.borrow() {
        let mut actions = Vec::new();
        let requests = connections.sockets.take_requests();
        if mover.step(Time::ZERO + started.elapsed(), requests, &mut actions)? == MoveStep::Ready {
            return Ok(());
        }
        actions.into_iter().for_each(|action| links.perform(action, &mut connections));
        connections.flush();
        let due = started + mover.deadline().ok_or_else(ended)?.since(Time::ZERO);
        match due <= Instant::now() {
            true => tokio::task::yield_now().await,
            false => _ = timeout_at(due.into(), waker.notified()).await,
        }
    }
    Err(ended())
}
