//! Parses a configuration file. Each service has its own table. Error messages never contain a password.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use quorate_runtime::config::NodeConfig;
use quorate_runtime::config::address::check_address;
use quorate_runtime::config::units::Unit;
use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, DeValue, Deserializer, Error, ValueDeserializer};

use crate::managed::HEAD_WITH_MINIMUMS;
use crate::{CATALOG, ServeConfig, ServicesConfig};

/// Parses the file's text.
pub(crate) fn parse(text: &str) -> Result<ServeConfig, String> {
    let message = |mut error: Error| {
        error.set_input(Some(text));
        explain(text, &error)
    };
    let mut file = DeTable::parse(text).map_err(message)?;
    let numbers = plain_numbers(text, file.get_mut())?;
    let mut file: Spanned<DeTable<'_>> = file;
    for (path, number) in &numbers {
        if let Some(value) = value_at(file.get_mut(), path) {
            *value.get_mut() = DeValue::parse(number).map_err(message)?.into_inner();
        }
    }
    let services = take_services(text, file.get_mut());
    let services = ServicesConfig::deserialize(Deserializer::from(services)).map_err(message)?;
    let keys: Vec<_> = file.get_ref().keys().map(Spanned::span).collect();
    let clients = take_member_keys(file.get_mut()).map_err(message)?;
    let mut own = NodeConfig::deserialize(Deserializer::from(file)).map_err(|error| {
        let is_unknown_key = error.span().is_some_and(|span| keys.contains(&span));
        let hint = if is_unknown_key { tables() } else { String::new() };
        message(error) + &hint
    })?;
    own.members.iter_mut().zip(clients).for_each(|(member, clients)| member.clients = clients);
    own.has_generated_minimums = own.managed && text.lines().any(|it| it == HEAD_WITH_MINIMUMS);
    Ok(ServeConfig { own, services })
}

/// Converts the values that are written with units. Returns each one's path and its digits.
fn plain_numbers(text: &str, file: &mut DeTable<'_>) -> Result<Vec<(String, String)>, String> {
    let mut numbers = Vec::new();
    for (path, unit) in units() {
        let Some(value) = value_at(file, &path) else { continue };
        let DeValue::String(written) = value.get_ref() else { continue };
        let line = line_of(text, value.span().start);
        let number =
            unit.parse(written).map_err(|cause| format!("line {line}: `{path}`: {cause}"))?;
        numbers.push((path, number.to_string()));
    }
    Ok(numbers)
}

/// The path of each key that has a unit, including the budgets.
fn units() -> Vec<(String, Unit)> {
    let declared = crate::keys::declared_keys().into_iter();
    let mut units: Vec<_> =
        declared.filter_map(|key| Some((key.name, key.setting.unit?))).collect();
    let of_services = CATALOG.services().map(|service| format!("budget.{}", service.name));
    for table in of_services.chain(["budget".to_owned()]) {
        units.extend(
            ["memory_bytes", "disk_bytes"].map(|key| (format!("{table}.{key}"), Unit::Bytes)),
        );
    }
    units
}

fn value_at<'t, 'i>(
    table: &'t mut DeTable<'i>,
    path: &str,
) -> Option<&'t mut Spanned<DeValue<'i>>> {
    let Some((name, rest)) = path.split_once('.') else { return table.get_mut(path) };
    match table.get_mut(name)?.get_mut() {
        DeValue::Table(inner) => value_at(inner, rest),
        _ => None,
    }
}

/// Extracts the services' keys from each entry of `members`.
fn take_member_keys(file: &mut DeTable<'_>) -> Result<Vec<BTreeMap<String, String>>, Error> {
    let Some(DeValue::Array(members)) = file.get_mut("members").map(Spanned::get_mut) else {
        return Ok(Vec::new());
    };
    let take = |member: &mut Spanned<DeValue<'_>>| {
        let mut clients = BTreeMap::new();
        let DeValue::Table(member) = member.get_mut() else { return Ok(clients) };
        for key in CATALOG.services().flat_map(|service| service.member_keys) {
            let Some(value) = member.remove(key.name).map(ValueDeserializer::from) else {
                continue;
            };
            let value = match key.is_port {
                true => SocketAddr::deserialize(value)?.to_string(),
                false => String::deserialize(value)?,
            };
            clients.insert(key.name.to_owned(), value);
        }
        Ok(clients)
    };
    members.iter_mut().map(take).collect()
}

/// Extracts each service's table.
fn take_services<'i>(text: &str, file: &mut DeTable<'i>) -> Spanned<DeTable<'i>> {
    let mut tables = DeTable::new();
    for service in CATALOG.services() {
        let (name, table) = file.remove_entry(service.name).unwrap_or_else(|| {
            let empty = DeValue::Table(DeTable::new());
            (Spanned::new(0..0, service.name.into()), Spanned::new(0..0, empty))
        });
        tables.insert(name, table);
    }
    Spanned::new(0..text.len(), tables)
}

/// Returns a hint that an unknown key may belong in one of the services' tables.
fn tables() -> String {
    let names: Vec<_> = CATALOG.services().map(|service| format!("`[{}]`", service.name)).collect();
    format!("each service has a table: {}\n", names.join(", "))
}

/// Returns the number of the line that contains this byte offset.
fn line_of(text: &str, at: usize) -> usize {
    text.get(..at).unwrap_or(text).matches('\n').count() + 1
}

/// Formats the parser's error message, which quotes the offending line. If that line is near a
/// secret, only the line number is shown.
fn explain(text: &str, error: &Error) -> String {
    let at = error.span().map_or(0, |span| span.start.min(text.len()));
    let before = text.get(..at).unwrap_or(text);
    let line = line_of(text, at) - 1;
    let table = before.lines().rev().find(|line| line.trim_start().starts_with('['));
    // Check the previous line too, because the parser may report an unterminated value one line
    // late.
    let near = text.lines().skip(line.saturating_sub(1)).take(2).chain(table);
    let secrets: Vec<&str> =
        CATALOG.services().flat_map(|service| service.secret_keys).copied().collect();
    match near.flat_map(|line| secrets.iter().filter(|key| line.contains(**key))).next() {
        // This message names only keys.
        Some(_) if error.message().starts_with("unknown field") => {
            format!("line {}: {}\n", line + 1, error.message())
        }
        Some(key) => format!("line {}: the value of `{key}` is invalid", line + 1),
        None => error.to_string() + &hint(text, error).unwrap_or_default(),
    }
}

/// Suggests a fix for an invalid address, or for a misspelt key or value.
fn hint(text: &str, error: &Error) -> Option<String> {
    let message = error.message();
    if message.contains("socket address") {
        let cause = check_address(text.get(error.span()?)?.trim_matches(['"', '\''])).err();
        return Some(format!(
            "{}\n",
            cause.unwrap_or("this key takes an IP address to listen on, not a host name")
        ));
    }
    // serde's message has the form "unknown field `a`, expected one of `b`, `c`".
    let mut names = message.strip_prefix("unknown ")?.split('`').skip(1).step_by(2);
    let unknown = names.next()?;
    let mut known: Vec<&str> = names.collect();
    // At the top level, the services' table names are valid too.
    if known.contains(&"data_dir") {
        known.extend(CATALOG.services().map(|service| service.name));
    }
    let mut others = String::new();
    if known.contains(&"member_listen") {
        let keys = CATALOG.services().flat_map(|service| service.member_keys).map(|key| key.name);
        others =
            format!("a member can also have `{}`\n", Vec::from_iter(keys.clone()).join("`, `"));
        known.extend(keys);
    }
    let distances = known.into_iter().map(|name| (strsim::osa_distance(unknown, name), name));
    let (distance, nearest) = distances.min()?;
    let is_near = (1..=unknown.len().div_ceil(3)).contains(&distance);
    Some(if is_near { format!("did you mean `{nearest}`?\n") } else { others })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrong(text: &str) -> String {
        parse(text).expect_err("it does not read")
    }

    #[test]
    fn a_service_key_is_accepted_only_in_its_table() {
        for (table, line) in [
            ("zookeeper", "connections_max = 7"),
            ("zookeeper", "super_digest = 'root:hunter2'"),
            ("etcd", "quota_bytes = 8"),
        ] {
            parse(&format!("[{table}]\n{line}\n")).unwrap();
            let message = wrong(line);
            let unknown = format!("unknown field `{}`", line.split(' ').next().unwrap());
            assert!(message.contains(&unknown) && !message.contains("hunter2"), "{message}");
        }
    }

    #[test]
    fn values_may_have_units_in_tables_and_budgets() {
        let written = |text: &str| toml::to_string(&parse(text).unwrap()).unwrap();
        for (key, with_unit, plain) in [
            ("heartbeat_ms", "0.2s", 200_u64),
            ("replace_dead_voters", "10m", 600_000),
            ("etcd.quota_bytes", "4G", 4 << 30),
            ("zookeeper.watch_bytes_max", "8m", 8 << 20),
            ("redis.max_busy_seconds", "5m", 300),
            ("files.s3.expiry_pause_ms", "1d", 86_400_000),
            ("files.scrub_bytes_per_second", "1MiB/s", 1 << 20),
            ("guests.module_memory_bytes", "2MB", 2 << 20),
            ("budget.memory_bytes", "2GiB", 2 << 30),
            ("budget.redis.disk_bytes", "1T", 1 << 40),
        ] {
            assert_eq!(
                written(&format!("{key} = '{with_unit}'")),
                written(&format!("{key} = {plain}"))
            );
        }
        let expected = "line 2: `files.trash_ms`: \"1G\" is a size; expected a duration";
        assert!(wrong("[files]\ntrash_ms = '1G'").starts_with(expected));
        assert!(wrong("\nfiles.chunk_bytes = '8G'").contains("line 2"));
    }

    /// A configuration is unchanged after `quorate up` writes it and the node reads it back.
    #[test]
    fn a_configuration_round_trips_through_toml() {
        let text = "node = 3\netcd.quota_bytes = 8\n[zookeeper]\nsasl_passwords = { ann = \"x\" }\ntls = { certificate = \"c\", key = \"k\" }\n";
        let written = toml::to_string(&parse(text).unwrap()).unwrap();
        let again = toml::to_string(&parse(&written).unwrap()).unwrap();
        assert_eq!(written, again);
        assert!(
            written.contains("quota_bytes = 8\n") && written.contains("ann = \"x\"\n"),
            "{written}"
        );
    }

    #[test]
    fn typos_get_a_hint() {
        for (text, hint) in [
            ("hartbeat_ms = 1", "did you mean `heartbeat_ms`?"),
            ("[etcd]\nqouta_bytes = 1", "did you mean `quota_bytes`?"),
            ("[etcd]\n[zookeper]", "did you mean `zookeeper`?"),
            ("[[members]]\nadmn = 1", "did you mean `admin`?"),
            ("[[members]]\nzookeper = 1", "did you mean `zookeeper`?"),
            (
                "[[members]]\nport = 1",
                "a member can also have `zookeeper`, `zookeeper_tls`, `zookeeper_advertise`, `etcd`",
            ),
            ("[[members]]\nid = 1\netcd = 'zk1:7000'", "line 3"),
            ("[[members]]\netcd = 'zk1:7000'", "not a host name"),
            ("dashboard_edits = 'admin'", "did you mean `admins`?"),
            ("metrics = '10.0.0,1:7000'", "contains a comma"),
            ("metrics = 'zk1:7000'", "not a host name"),
        ] {
            assert!(wrong(text).contains(hint), "{}", wrong(text));
        }
        assert!(!wrong("nonsense = 1").contains("did you mean"));
    }

    #[test]
    fn parse_errors_do_not_leak_passwords() {
        for text in [
            "node = 1\nsuper_digest = \"root:hunter2\nnode = 2\n",
            "node = 1\nsuper_digest = [\"root:hunter2\"]\n",
            "zookeeper.sasl_passwords = \"bob:hunter2\"\n",
            "[zookeeper.sasl_passwords]\nann = \"x\"\nbob = hunter2\n",
            "[zookeeper.sasl_passwords]\nbob = \"hunter2\n\n[[members]]\nid = 1\n",
            "zookeeper.sasl_passwords.bob = [\"hunter2\"]\n",
            "[zookeeper]\nsuper_digest = [\"root:hunter2\"]\n",
            "[zookeeper.sasl_passwords]\nbob = [\"hunter2\"]\n",
        ] {
            let message = wrong(text);
            assert!(
                message.starts_with("line ") && !message.contains("hunter2"),
                "{text}{message}"
            );
        }
    }

    #[test]
    fn parse_errors_quote_lines_without_secrets() {
        let message = wrong("node = 1\nmanaged = \"often\"\n");
        assert!(message.contains("line 2") && message.contains("managed = \"often\""), "{message}");
    }

    #[test]
    fn an_unknown_top_level_key_error_suggests_service_tables() {
        let message = wrong("node = 1\nsuper_digst = \"x\"\n");
        assert!(
            message.contains("unknown field `super_digst`") && message.contains("`[zookeeper]`"),
            "{message}"
        );
        assert!(!wrong("[[members]]\nport = 7\n").contains("[zookeeper]"));
    }
}
