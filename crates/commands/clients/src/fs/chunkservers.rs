//! The tables of chunkservers in `quorate fs health`.

use std::collections::BTreeMap;

use quorate_cli::terminal::{Cell, Table, Tone, bytes, colours, left, right};
use quorate_client::files::Chunkserver;

/// The maximum number of rows in a table, unless the user asks for all of them.
const ROWS_MAX: usize = 12;

/// Lists a few servers. Many are summarized by rack, followed by those that need attention.
pub(super) fn describe(servers: &[Chunkserver], all: bool) -> String {
    if all || servers.len() <= ROWS_MAX {
        return list(servers);
    }
    let troubled: Vec<&Chunkserver> =
        servers.iter().filter(|it| it.state != "live" || it.failed_disks > 0).collect();
    let mut parts = vec![racks(servers)];
    if !troubled.is_empty() {
        parts.push(list(troubled.iter().copied().take(ROWS_MAX)));
    }
    let count = troubled.len();
    let total = servers.len();
    parts.push(format!("{count} of {total} chunkservers need attention; `--all` lists every one"));
    parts.join("\n\n")
}

fn racks(servers: &[Chunkserver]) -> String {
    let mut racks = BTreeMap::<&str, Vec<&Chunkserver>>::new();
    servers.iter().for_each(|server| racks.entry(rack(server)).or_default().push(server));
    let mut racks = Vec::from_iter(racks);
    let live = |servers: &[&Chunkserver]| servers.iter().filter(|it| it.state == "live").count();
    if racks.len() > ROWS_MAX {
        racks.sort_by_key(|(_, servers)| live(servers) == servers.len());
        let rest = racks.drain(ROWS_MAX - 1..).flat_map(|(_, servers)| servers).collect();
        racks.push(("(other racks)", rest));
    }
    let [alive, chunks, used, free] = ["live", "chunks", "used", "free"].map(right);
    let mut table = Table::new([left("rack"), alive, chunks, used, free]);
    for (name, servers) in racks {
        let sum =
            |figure: fn(&Chunkserver) -> u64| servers.iter().copied().map(figure).sum::<u64>();
        let tone = if live(&servers) == servers.len() { Tone::Good } else { Tone::Warning };
        table.row([
            name.into(),
            Cell::new(format!("{} of {}", live(&servers), servers.len()), tone),
            sum(|it| it.chunks).into(),
            bytes(sum(|it| it.used)).into(),
            bytes(sum(|it| it.free)).into(),
        ]);
    }
    table.text(colours())
}

fn rack(server: &Chunkserver) -> &str {
    if server.rack.is_empty() { "-" } else { &server.rack }
}

fn list<'a>(servers: impl IntoIterator<Item = &'a Chunkserver>) -> String {
    let [node, state, place] = ["node", "state", "rack"].map(left);
    let [chunks, used, free, failed] = ["chunks", "used", "free", "failed disks"].map(right);
    let mut table = Table::new([node, state, place, chunks, used, free, failed]);
    for server in servers {
        let tone = match server.state.as_str() {
            "live" => Tone::Good,
            "dead" => Tone::Bad,
            _ => Tone::Warning,
        };
        table.row([
            format!("n{}", server.node).into(),
            Cell::new(&server.state, tone),
            rack(server).into(),
            server.chunks.into(),
            bytes(server.used).into(),
            bytes(server.free).into(),
            Cell::new(
                server.failed_disks,
                if server.failed_disks > 0 { Tone::Bad } else { Tone::Plain },
            ),
        ]);
    }
    table.text(colours())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_hundred_servers_fit_on_a_screen_and_the_dead_are_named() {
        let server = |node: u64| {
            let state = if node % 40 == 7 { "dead" } else { "live" };
            json!({"node": node, "rack": format!("r{}", node % 20), "state": state, "chunks": 1, "used": 0, "free": 0, "failedDisks": 0})
        };
        let servers: Vec<Chunkserver> =
            serde_json::from_value((1..=100).map(server).collect()).unwrap();
        let text = describe(&servers, false);
        assert!(text.lines().count() <= 24, "{text}");
        for part in ["r7", "2 of 5", "(other racks)", "n47", "3 of 100 chunkservers need attention"]
        {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert!(describe(&servers, true).lines().count() > 100);
    }
}
