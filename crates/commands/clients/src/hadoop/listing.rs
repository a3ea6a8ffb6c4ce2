//! The `hadoop fs` commands that print file attributes. Column widths match Hadoop's, because
//! scripts depend on them.

use std::cmp::Reverse;

use quorate_cli::failure::print_result;
use quorate_cli::terminal::{minute, printable, second};
use quorate_client::files::{Result, Status};

use super::call::Call;
use crate::fs::mode::letters;
use crate::fs::session::invalid;

pub(super) fn ls(call: &Call) -> Result<()> {
    let recursive = call.has("-R") || call.name == "lsr";
    call.each(call.operands(), &|top, operand| {
        if call.has("-d") || !top.is_directory {
            return print_entries(call, vec![top], operand, false);
        }
        let entries = call.files().list(&top.path)?;
        if !(entries.is_empty() || recursive || call.has("-C")) {
            print_result(&format!("Found {} items", entries.len()));
        }
        print_entries(call, entries, operand, recursive)
    })
}

fn print_entries(
    call: &Call,
    mut entries: Vec<Status>,
    operand: &str,
    recursive: bool,
) -> Result<()> {
    if call.has("-t") {
        entries.sort_by_key(|entry| Reverse(entry.modified_ms));
    } else if call.has("-S") {
        entries.sort_by_key(|entry| Reverse(entry.length));
    }
    if call.has("-r") {
        entries.reverse();
    }
    let widest = |width: fn(&Status) -> usize| entries.iter().map(width).max().unwrap_or(0);
    let owners = widest(|entry| entry.owner.len());
    let groups = widest(|entry| entry.group.len());
    let lengths = widest(|entry| entry.length.to_string().len()).max(10);
    for entry @ Status { owner, group, .. } in &entries {
        let mode = letters(entry);
        let length = size(call, entry.length);
        let time = minute(entry.modified_ms);
        let owner = printable(owner);
        let group = printable(group);
        let copies =
            if entry.is_directory { "-".to_owned() } else { entry.replication.to_string() };
        let columns = format!(
            "{mode} {copies:>3} {owner:owners$} {group:groups$} {length:>lengths$} {time} "
        );
        let path = call.shown(entry, operand);
        print_result(&if call.has("-C") { path } else { columns + &path });
        if recursive && entry.is_directory {
            let below = call.files().list(&entry.path);
            call.tolerate(below.and_then(|below| print_entries(call, below, operand, true)))?;
        }
    }
    Ok(())
}

pub(super) fn du(call: &Call) -> Result<()> {
    let summarize = call.has("-s") || call.name == "dus";
    call.each(call.operands(), &|top, operand| {
        let mut rows = Vec::new();
        for (entry, sum) in call.session.totals(top, summarize)? {
            rows.push([
                size(call, sum.length),
                size(call, sum.space_consumed),
                call.shown(&entry, operand),
            ]);
        }
        let [lengths, spaces] =
            [0, 1].map(|at| rows.iter().map(|row| row[at].len()).max().unwrap_or(0));
        for [length, space, path] in rows {
            print_result(&format!("{length:lengths$}  {space:spaces$}  {path}"));
        }
        Ok(())
    })
}

pub(super) fn df(call: &Call) -> Result<()> {
    let mut servers = call.files().health()?.servers;
    servers.retain(|server| server.state != "dead");
    let used: u64 = servers.iter().map(|server| server.used).sum();
    let free: u64 = servers.iter().map(|server| server.free).sum();
    let percent = 100 * used / (used + free).max(1);
    let [total, used, free] = [used + free, used, free].map(|bytes| size(call, bytes));
    print_result(&format!("Filesystem {:>15} {:>15} {:>15}  Use%", "Size", "Used", "Available"));
    print_result(&format!("hdfs:///   {total:>15} {used:>15} {free:>15} {percent:4}%"));
    Ok(())
}

pub(super) fn count(call: &Call) -> Result<()> {
    let print = |cells: Vec<String>| {
        let cells = cells.iter().zip([12, 15, 15, 15, 12, 12, 18, 0]);
        let cells = cells.skip(if call.has("-q") { 0 } else { 4 });
        print_result(
            &cells.map(|(cell, width)| format!("{cell:>width$}")).collect::<Vec<_>>().join(" "),
        );
    };
    if call.has("-v") {
        let headings = "QUOTA REM_QUOTA SPACE_QUOTA REM_SPACE_QUOTA DIR_COUNT FILE_COUNT CONTENT_SIZE PATHNAME";
        print(headings.split(' ').map(str::to_owned).collect());
    }
    let quota = |limit: Option<u64>, used| match limit {
        Some(limit) => [size(call, limit), size(call, limit.saturating_sub(used))],
        None => ["none".to_owned(), "inf".to_owned()],
    };
    call.each(call.operands(), &|entry, operand| {
        let sum = call.files().summary(&entry.path)?;
        let mut cells = quota(sum.name_quota, sum.directories + sum.files).to_vec();
        cells.extend(quota(sum.space_quota, sum.space_consumed));
        cells.extend([sum.directories, sum.files, sum.length].map(|count| size(call, count)));
        cells.push(call.shown(&entry, operand));
        print(cells);
        Ok(())
    })
}

pub(super) fn stat(call: &Call) -> Result<()> {
    let (format, paths) = match call.operands() {
        [format, paths @ ..] if format.contains('%') && !paths.is_empty() => {
            (format.as_str(), paths)
        }
        paths => ("%y", paths),
    };
    call.each(paths, &|entry, _| {
        let mut line = String::new();
        let mut rest = format.chars();
        while let Some(next) = rest.next() {
            match next {
                '%' => line.extend(rest.next().map(|letter| field(&entry, letter))),
                other => line.push(other),
            }
        }
        print_result(&line);
        Ok(())
    })
}

fn field(entry: &Status, letter: char) -> String {
    match letter {
        'a' => format!("{:o}", entry.permission),
        'A' => letters(entry).split_off(1),
        'b' => entry.length.to_string(),
        'F' => if entry.is_directory { "directory" } else { "regular file" }.to_owned(),
        'g' => printable(&entry.group),
        'n' => printable(entry.name()),
        'o' => entry.block_size.to_string(),
        'r' => entry.replication.to_string(),
        'u' => printable(&entry.owner),
        'x' => second(entry.accessed_ms),
        'X' => entry.accessed_ms.to_string(),
        'y' => second(entry.modified_ms),
        'Y' => entry.modified_ms.to_string(),
        other => other.to_string(),
    }
}

pub(super) fn test(call: &Call) -> Result<()> {
    let operand = &call.operands()[0];
    let flags: Vec<&str> =
        ["-d", "-e", "-f", "-s", "-z"].into_iter().filter(|flag| call.has(flag)).collect();
    let [flag] = flags[..] else {
        return Err(invalid(operand, "Exactly one test flag is required"));
    };
    let holds = |entry: &Status| match flag {
        "-d" => entry.is_directory,
        "-f" => !entry.is_directory,
        "-s" => entry.length > 0,
        "-z" => entry.length == 0,
        _ => true,
    };
    let found = call.session.matches(operand)?;
    if found.is_empty() || !found.iter().all(holds) {
        call.fail();
    }
    Ok(())
}

pub(super) fn checksum(call: &Call) -> Result<()> {
    call.each(call.operands(), &|entry, operand| {
        let (algorithm, value) = call.files().checksum(&entry.path)?;
        print_result(&format!("{}\t{algorithm}\t{value}", call.shown(&entry, operand)));
        Ok(())
    })
}

/// Formats a size. With `-h`, the size is shown in binary units, with one decimal place unless it
/// is a whole number.
fn size(call: &Call, count: u64) -> String {
    let power = count.max(1).ilog2() / 10;
    if power == 0 || !call.has("-h") {
        return count.to_string();
    }
    let unit = 1 << (10 * power);
    let letter = char::from(b" KMGTPE"[power as usize]);
    let decimals = usize::from(!count.is_multiple_of(unit));
    format!("{:.decimals$} {letter}", count as f64 / unit as f64)
}
