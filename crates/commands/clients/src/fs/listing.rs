//! The tables printed by `ls`, `du`, `stat`, `trash` and `quota`.

use quorate_cli::failure::print_result;
use quorate_cli::terminal::{Cell, Table, bytes, colours, left, minute, printable, right, second};
use quorate_client::files::{Block, Result, Status};
use serde_json::json;

use super::mode::letters;
use super::session::Session;

pub(super) fn ls(session: &Session, paths: &[String], recursive: bool) -> Result<()> {
    let mut entries = Vec::new();
    for top in session.available(paths)? {
        entries.extend(
            session.problems.value(session.contents(top, recursive))?.into_iter().flatten(),
        );
    }
    if !entries.is_empty() || session.problems.count() == 0 {
        print_entries(session, &entries);
    }
    Ok(())
}

pub(super) fn print_entries(session: &Session, entries: &[Status]) {
    if session.json {
        return print_result(&serde_json::to_string(entries).expect("a status is plain data"));
    }
    let mut table =
        Table::new([left("mode"), left("owner"), right("size"), left("modified"), left("path")]);
    for entry in entries {
        let size = if entry.is_directory { "-".to_owned() } else { bytes(entry.length) };
        let owner = entry.owner.clone();
        let path = entry.path.clone();
        table.row([letters(entry), owner, size, minute(entry.modified_ms), path].map(Cell::from));
    }
    if !entries.is_empty() {
        print_result(&table.text(colours()));
    }
}

pub(super) fn du(session: &Session, paths: &[String], summarize: bool) -> Result<()> {
    let mut table =
        Table::new([right("size"), right("with replicas"), right("files"), left("path")]);
    let mut rows = Vec::new();
    for top in session.available(paths)? {
        for (Status { path, .. }, sum) in
            session.problems.value(session.totals(top, summarize))?.into_iter().flatten()
        {
            let [size, space] = [sum.length, sum.space_consumed].map(bytes);
            table.row([size, space, sum.files.to_string(), path.clone()].map(Cell::from));
            let mut row = json!(sum);
            row["path"] = path.into();
            rows.push(row);
        }
    }
    if !rows.is_empty() || session.problems.count() == 0 {
        session.print(&rows.into(), &table.text(colours()));
    }
    Ok(())
}

pub(super) fn stat(session: &Session, paths: &[String]) -> Result<()> {
    let mut rows = Vec::new();
    let mut texts = Vec::new();
    for entry in session.existing(paths)? {
        let blocks =
            if entry.is_directory { Vec::new() } else { session.files.blocks(&entry.path)? };
        texts.push(attributes(&entry, &blocks));
        let mut row = json!(entry);
        row["blocks"] = json!(blocks);
        rows.push(row);
    }
    session.print(&rows.into(), &texts.join("\n\n"));
    Ok(())
}

fn attributes(entry: &Status, blocks: &[Block]) -> String {
    let mut lines = vec![
        format!("path      {}", printable(&entry.path)),
        format!("mode      {} ({:o})", letters(entry), entry.permission),
        printable(format!("owner     {}:{}", entry.owner, entry.group)),
        format!("modified  {} UTC", second(entry.modified_ms)),
    ];
    if !entry.is_directory {
        lines.push(format!("size      {} ({})", entry.length, bytes(entry.length)));
        lines.push(format!("replicas  {}", entry.replication));
    }
    for Block { offset, length, nodes, .. } in blocks {
        let nodes: Vec<String> = nodes.iter().map(|node| format!("n{node}")).collect();
        let nodes = if nodes.is_empty() { "no reachable node".to_owned() } else { nodes.join(" ") };
        lines.push(format!("bytes     {offset}..{} on {nodes}", offset + length));
    }
    lines.join("\n")
}

pub(super) fn trash(session: &Session, path: &str, was_emptied: bool) -> Result<()> {
    let entries = session.files.trash(path)?;
    let mut table =
        Table::new([right("id"), right("size"), left("deleted"), left("kept until"), left("path")]);
    for entry in &entries {
        let [deleted, expires] = [entry.deleted_ms, entry.expires_ms].map(minute);
        let path = entry.path.clone() + if entry.is_directory { "/" } else { "" };
        table.row(
            [entry.id.to_string(), bytes(entry.length), deleted, expires, path].map(Cell::from),
        );
    }
    let text = match entries.is_empty() {
        true if was_emptied => format!("emptied the trash of {path}"),
        true => format!("the trash has nothing from {path}"),
        false => table.text(colours()),
    };
    session.print(&json!(entries), &text);
    Ok(())
}

pub(super) fn quota(session: &Session, path: &str) -> Result<()> {
    let sum = session.files.summary(path)?;
    let mut table = Table::new([left("quota"), right("used"), right("limit")]);
    let names = sum.name_quota.map_or("none".into(), Cell::from);
    table.row(["names".into(), (sum.files + sum.directories).into(), names]);
    let space = sum.space_quota.map(bytes).map_or("none".into(), Cell::from);
    table.row(["space".into(), bytes(sum.space_consumed).into(), space]);
    session.print(&json!(sum), &table.text(colours()));
    Ok(())
}
