//! Accepts the clients that a replica's process cannot accept itself: all clients while the cluster has named
//! instances, and otherwise those of a node without a replica. It reads a client's login, and hands the
//! connection to the gateway of that instance. It also opens the instances' own ports, and passes
//! [direct](crate::direct) clients to their replicas.
//!
//! The acceptor has a thread, which starts with the first such client, and restarts after a failure.
//! Each instance's gateway has another, so the clients of one instance delay no others.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use quorate_redis::{DEFAULT_INSTANCE, FirstRequest, Greeting, Port as PortKind};
use quorate_runtime::budget::{Meter, Unit};
use quorate_runtime::cluster::access::Access;
use quorate_runtime::cluster::users::{LACKS_GRANT, UserWatch};
use quorate_runtime::net::{Accepted, Channel, Limit, Port, PortOptions};
use quorate_runtime::threads::event_loop::RestartableThread;
use quorate_runtime::threads::tasks::{spawn_essential, spawn_local};
use quorate_runtime::tls::Reloadable;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use super::gateway::{Arrival, GatewayThread, NodeFacts, Served};
use super::instances::{Stored, grant_name};
use super::logins::{Choice, choose};
use super::replica::PORTS;
use super::sockets::{KEEPALIVE, TOO_MANY_CLIENTS, open};
use super::{CHAIN, direct};

const OTHER_INSTANCE: &[u8] =
    b"-WRONGPASS this address belongs to another instance than the login\r\n";
/// In a cluster with users, a client that has not logged in after this long is disconnected.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of one read. It is small because bytes after the login bypass flow control, but still count
/// against the gateway's limit.
const READ_BYTES: usize = 512;

/// The acceptor's configuration and handles, which the service provides.
pub(super) struct AcceptorSetup {
    pub(super) ports: Vec<Port>,
    /// The address of the first of them.
    pub(super) listen: SocketAddr,
    pub(super) tls: Option<Reloadable<rustls::ServerConfig>>,
    pub(super) users: UserWatch,
    pub(super) node: NodeFacts,
}

impl AcceptorSetup {
    pub(super) async fn start_on_demand(mut self) {
        while self.instance_ports().is_empty() {
            let mut clients = JoinSet::new();
            if self.must_accept() {
                for port in self.ports.iter().map(Port::try_clone) {
                    clients.spawn_local(async { port?.wait_for_client().await });
                }
            }
            tokio::select! {
                Some(_) = clients.join_next() => break,
                is_running = self.changed() => if !is_running { return },
            }
        }
        let mut is_stopping = self.node.is_stopping.clone();
        tokio::select! {
            () = self.supervise() => {}
            _ = is_stopping.wait_for(|is_stopping| *is_stopping) => {}
        }
    }

    fn must_accept(&self) -> bool {
        !self.node.route.borrow().is_local
            || !self.node.instances.borrow().instances.has_only_first_chain()
    }

    fn instance_ports(&self) -> BTreeSet<(String, u16)> {
        direct::ports(&self.node.instances.borrow().instances)
    }

    /// Waits until [`Self::must_accept`] or the instances' ports may have changed. Returns false once the node stops.
    async fn changed(&mut self) -> bool {
        tokio::select! {
            Ok(()) = self.node.route.changed() => true,
            Ok(()) = self.node.instances.changed() => true,
            _ = self.node.is_stopping.wait_for(|is_stopping| *is_stopping) => false,
        }
    }

    /// While the thread is down, new clients wait in the ports' backlog. The node's own replica may
    /// begin to accept them at any time.
    async fn supervise(self) {
        let mut thread = RestartableThread::new("redis acceptor");
        loop {
            let setup = self.try_clone();
            let main = async || {
                setup?.run().await;
                Ok(())
            };
            let Err(failure) = thread.run(main).await else { return };
            failure.wait().await;
        }
    }

    fn try_clone(&self) -> io::Result<Self> {
        let ports = self.ports.iter().map(Port::try_clone).collect::<io::Result<_>>()?;
        Ok(Self {
            ports,
            listen: self.listen,
            tls: self.tls.clone(),
            users: self.users.clone(),
            node: self.node.clone(),
        })
    }

    /// Connected clients stay with their gateways when the node stops accepting.
    async fn run(mut self) {
        let most = self.node.limits.borrow().clients;
        let clients =
            self.node.budgets.meter(CHAIN.name, "gateway_clients", Unit::Descriptors, most);
        let limit = Some(Limit::metered(clients.clone(), TOO_MANY_CLIENTS));
        let options = PortOptions {
            tls: self.tls.clone(),
            keepalive: Some(KEEPALIVE),
            limit,
            ..Default::default()
        };
        let ports =
            std::mem::take(&mut self.ports).into_iter().map(|it| Rc::new(it.with(options.clone())));
        let ports = Vec::from_iter(PORTS.iter().map(|(kind, _)| *kind).zip(ports));
        let acceptor = Rc::new(Acceptor {
            node: self.node.clone(),
            users: self.users.clone(),
            clients,
            gateways: RefCell::default(),
        });
        let mut tasks = Vec::new();
        let mut instance_tasks = BTreeMap::<(String, u16), JoinHandle<()>>::new();
        loop {
            let wanted = self.instance_ports();
            for (_, task) in instance_tasks.extract_if(.., |key, _| !wanted.contains(key)) {
                task.abort();
                // Wait until the port is closed, because another instance may be given it.
                _ = task.await;
            }
            for (name, port) in wanted {
                instance_tasks.entry((name.clone(), port)).or_insert_with(|| {
                    let (acceptor, options, listen) =
                        (acceptor.clone(), options.clone(), self.listen);
                    spawn_essential("port of a Redis instance", async move {
                        let port = direct::bind_when_free(listen, &name, port).await;
                        acceptor
                            .accept(PortKind::Data, Rc::new(port.with(options)), Some(name))
                            .await;
                    })
                });
            }
            if !self.must_accept() {
                tasks.drain(..).for_each(|task: JoinHandle<()>| task.abort());
            } else if tasks.is_empty() {
                tasks.extend(ports.iter().map(|(kind, port)| {
                    spawn_essential(
                        "Redis port",
                        acceptor.clone().accept(*kind, port.clone(), None),
                    )
                }));
            }
            acceptor.gateways.borrow_mut().retain(|_, gateway| !gateway.has_ended());
            if !self.changed().await {
                return;
            }
        }
    }
}

struct Acceptor {
    node: NodeFacts,
    users: UserWatch,
    /// Counts the clients of all gateways.
    clients: Meter,
    gateways: RefCell<BTreeMap<Option<Served>, GatewayThread>>,
}

impl Acceptor {
    /// If the port is dedicated to one instance, `owner` names that instance.
    async fn accept(self: Rc<Self>, kind: PortKind, port: Rc<Port>, owner: Option<String>) {
        self.users.ready().await;
        let serve = |accepted| drop(spawn_local(self.clone().serve(accepted, kind, owner.clone())));
        port.clone_when_possible().await.accept(serve).await;
    }

    /// Gives a direct client to this node's replica of its instance. Returns it if it must be relayed.
    async fn pass_to_replica(&self, name: &str, client: Accepted) -> Option<Accepted> {
        let state = self.node.instances.borrow().clone();
        if !direct::is_possible(name, &state.instances) {
            return Some(client);
        }
        self.node.dialler.pass_client(direct::chain_of(name, &state.instances), client).await
    }

    async fn serve(
        self: Rc<Self>,
        mut accepted: Accepted,
        port: PortKind,
        mut named: Option<String>,
    ) -> Option<()> {
        if named.is_none() && port == PortKind::Data {
            let host;
            (accepted, host) = Box::pin(accepted.with_server_name()).await?;
            named = host.as_deref().and_then(direct::instance_of_host).map(Into::into);
        }
        if let Some(name) = &named {
            accepted = self.pass_to_replica(name, accepted).await?;
        }
        let (channel, peer, slot) = Box::pin(open(accepted, port)).await?;
        let mut greeting = Greeting::default();
        let has_instances = !self.node.instances.borrow().instances.has_only_first_chain();
        let name = {
            let login = self.read_login(&channel, &peer, &mut greeting);
            match self.users.is_enforced() {
                _ if !has_instances => DEFAULT_INSTANCE.into(),
                true => timeout(LOGIN_TIMEOUT, login).await.ok()?.ok()??,
                false => login.await.ok()??,
            }
        };
        // The replica would refuse this login too, so the outcome is the same at every node.
        if named.is_some_and(|named| named != name) {
            return channel.write_all(OTHER_INSTANCE).await.ok();
        }
        let state = self.node.instances.borrow().clone();
        let served = match state.instances.live.get(&name) {
            Some(instance) => Served::of(&name, instance, port).ok()?,
            None if name == DEFAULT_INSTANCE => None,
            None => return None,
        };
        let start = || GatewayThread::start(self.node.clone(), served.clone());
        let gateway =
            self.gateways.borrow_mut().entry(served.clone()).or_insert_with(start).clone();
        // For fairness, an instance is refused new clients once it has more than the node has free slots.
        if has_instances
            && gateway.clients() as u64 > self.clients.limit().saturating_sub(self.clients.used())
        {
            self.clients.count_refusal();
            return channel.write_all(TOO_MANY_CLIENTS).await.ok();
        }
        gateway.adopt(Arrival {
            channel: channel.detach().ok()?,
            peer,
            slot,
            input: greeting.into_input(),
        });
        Some(())
    }

    /// Records the logins that no replica records: those that end here, and the first one of a client of
    /// shards, which its router repeats at each of them.
    fn record_login(&self, request: &FirstRequest, choice: &Choice, from: std::net::IpAddr) {
        let FirstRequest::Login { name, password } = request else { return };
        let name = quorate_redis::split_login(name).map_or(&name[..], |(user, _)| user);
        let name = String::from_utf8_lossy(name);
        match choice {
            Choice::Forbid { user, grant } => {
                self.users.refusals().record(user, CHAIN.name, "log in", grant.as_str().into());
                self.users.refuse_login(CHAIN.name, from, user, LACKS_GRANT);
            }
            Choice::Refuse(_) => {
                self.users.refuse_login(CHAIN.name, from, &name, "the login reaches no instance");
            }
            Choice::Instance(chosen) => {
                let state = self.node.instances.borrow();
                let has_slots =
                    |it| Stored::of(chosen, it).is_ok_and(|stored| stored.has_slots(it));
                let grant = grant_name(chosen);
                if state.instances.live.get(chosen).is_some_and(has_slots)
                    && let Ok(login) = self.users.by_token(&String::from_utf8_lossy(password))
                    && [&login.user.name, "default"].contains(&&*name)
                    && login.user.may_enter(&grant)
                {
                    let mut line = Access::login(&grant, from);
                    line.set_login(&login);
                    self.users.access().record(&mut line);
                }
            }
        }
    }

    /// Returns the name of the client's instance, or `None` if the connection must end.
    async fn read_login(
        &self,
        channel: &Channel,
        peer: &quorate_redis::Peer,
        greeting: &mut Greeting,
    ) -> io::Result<Option<String>> {
        loop {
            let Some(request) = greeting.first() else {
                greeting.push(&read(channel).await?);
                continue;
            };
            if request == FirstRequest::Quit {
                return channel.write_all(b"+OK\r\n").await.map(|()| None);
            }
            let log_in = |password: &str| self.users.by_token(password).ok();
            let users = self.users.is_enforced().then_some(&log_in as &dyn Fn(&str) -> _);
            let choice =
                choose(&request, peer.port, &self.node.instances.borrow().instances, users);
            self.record_login(&request, &choice, peer.remote.ip());
            let reply = choice.error().map(|error| format!("-{error}\r\n")).unwrap_or_default();
            if let Choice::Instance(name) = choice {
                return Ok(Some(name));
            }
            channel.write_all(reply.as_bytes()).await?;
            // Without users, the commands that follow the login would run in the default instance.
            if users.is_none() {
                return Ok(None);
            }
            greeting.skip();
            tokio::task::yield_now().await;
        }
    }
}

async fn read(channel: &Channel) -> io::Result<BytesMut> {
    loop {
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        match channel.try_read(&mut buffer) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => drop(buffer),
            read => return read.map(|_| buffer),
        }
        channel.readable().await?;
    }
}
