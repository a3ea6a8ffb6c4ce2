//! A chat room for telnet and browsers, on one port. A client's first line is its name. The program has no dependencies,
//! and expects its listening socket on descriptor 3.

mod client;
#[path = "../system.rs"]
mod system;
mod websocket;

use std::io;
use std::os::fd::AsRawFd;

use client::Client;
use system::PollFd;

const CLIENTS_MAX: usize = 1000;

#[derive(Default)]
struct Room {
    clients: Vec<Client>,
    messages: u64,
}

impl Room {
    fn hear(&mut self, from: usize, line: &str) {
        match (self.clients[from].name.clone(), line) {
            (_, "") => {}
            (_, "/quit") => self.clients[from].leaving = true,
            (None, name) => {
                let name: String = name.chars().take(32).collect();
                self.clients[from].say(&format!("* welcome, {name}. Commands: /who, /quit"));
                self.broadcast(&format!("* {name} joined"));
                self.clients[from].name = Some(name);
            }
            (_, "/who") => {
                let names: Vec<_> =
                    self.clients.iter().filter_map(|client| client.name.clone()).collect();
                self.clients[from].say(&format!("* here: {}", names.join(", ")));
            }
            (Some(name), text) => {
                self.messages += 1;
                self.broadcast(&format!("[{}] {name}: {text}", self.messages));
            }
        }
    }

    fn broadcast(&mut self, line: &str) {
        let members =
            self.clients.iter_mut().filter(|client| client.name.is_some() && !client.leaving);
        members.for_each(|client| client.say(line));
    }

    fn flush(&mut self) {
        let gone: Vec<Client> = self.clients.extract_if(.., |client| !client.flush()).collect();
        for name in gone.into_iter().filter_map(|client| client.name) {
            self.broadcast(&format!("* {name} left"));
        }
    }
}

fn main() -> io::Result<()> {
    let listener = system::listener(3);
    let mut room = Room::default();
    listener.set_nonblocking(true)?;
    println!("the chat room is open");
    loop {
        let mut fds: Vec<PollFd> = room.clients.iter().map(Client::interest).collect();
        fds.push(PollFd::new(listener.as_raw_fd(), true, false));
        system::wait(&mut fds, -1)?;
        for from in (0..room.clients.len()).filter(|from| fds[*from].is_ready()) {
            room.clients[from].receive();
            while let Some(line) = room.clients[from].next_line() {
                room.hear(from, line.trim());
            }
        }
        room.flush();
        if fds.last().is_some_and(PollFd::is_ready)
            && let Ok((socket, _)) = listener.accept()
            && room.clients.len() < CLIENTS_MAX
        {
            socket.set_nonblocking(true)?;
            room.clients.push(Client::new(socket));
        }
    }
}
