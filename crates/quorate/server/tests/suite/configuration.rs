//! Checks that `docs/running/configuration.md` lists every configuration key and its default value.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_runtime::config::NodeConfig;
use quorate_server::{
    AdminAccess, BudgetConfig, CATALOG, ClientTls, EtcdJwt, MemberAddress, MemberTls,
    ServicesConfig, ShareConfig, TracingConfig,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The header row of a Markdown table that lists keys. Tables with other headers are ignored.
const HEAD: &str = "| key | default | unit | effect |";

/// Keys and their defaults.
type Keys = BTreeMap<String, String>;

/// Returns the documented keys, grouped by the TOML table that their section heading names. If a
/// heading names no table, its keys are top-level settings and are stored under `""`.
fn documented() -> BTreeMap<String, Keys> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/running/configuration.md");
    let text = std::fs::read_to_string(path).expect("the page is there");
    let mut tables: BTreeMap<String, Keys> = BTreeMap::new();
    let (mut names, mut in_table) = (Vec::new(), false);
    for line in text.lines() {
        if line.starts_with('#') {
            names = words_in_backticks(line);
            names.resize(names.len().max(1), String::new());
        }
        in_table = line == HEAD || in_table && line.starts_with('|');
        if !in_table || !line.starts_with("| `") {
            continue;
        }
        let cells: Vec<&str> = line.trim_matches('|').split(" | ").map(str::trim).collect();
        let [key, default, unit, effect] = cells[..] else { panic!("not four cells: {line}") };
        assert!(!unit.is_empty() && !effect.is_empty(), "{line}");
        for name in &names {
            let keys = tables.entry(name.clone()).or_default();
            let twin = keys.insert(key.trim_matches('`').to_owned(), default.to_owned());
            assert_eq!(twin, None, "{key} stands there twice");
        }
    }
    tables
}

fn words_in_backticks(text: &str) -> Vec<String> {
    text.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// The keys that a table accepts. `least` is a table with only the required keys.
fn taken<T: DeserializeOwned + Serialize>(least: &str) -> Keys {
    keys(&toml::from_str::<T>("no_such_key = 0"), least, &table(&toml::from_str::<T>(least)))
}

/// The keys that a service's table accepts.
fn taken_by_service(name: &str, defaults: &toml::Table) -> Keys {
    let unknown = toml::from_str::<ServicesConfig>(&format!("[{name}]\nno_such_key = 0"));
    keys(&unknown, "", defaults)
}

fn table<T: Serialize>(read: &Result<T, toml::de::Error>) -> toml::Table {
    toml::Table::try_from(read.as_ref().expect("it is enough")).expect("it can be written")
}

/// Extracts the valid keys from the error message that an unknown key produces.
fn keys<T>(unknown: &Result<T, toml::de::Error>, least: &str, all: &toml::Table) -> Keys {
    let error = unknown.as_ref().err().expect("there is no such key").to_string();
    let (_, known) = error.split_once("expected ").expect("it says which keys there are");
    let required: toml::Table = least.parse().expect("it reads");
    let default = |key: &str| match all.get(key) {
        _ if required.contains_key(key) => "required".to_owned(),
        Some(value) => in_words(value),
        None => "none".to_owned(),
    };
    words_in_backticks(known).into_iter().map(|key| (key.clone(), default(&key))).collect()
}

fn in_words(value: &toml::Value) -> String {
    match value {
        toml::Value::Array(all) if all.is_empty() => "none".to_owned(),
        toml::Value::Table(all) if all.is_empty() => "none".to_owned(),
        // This list is long, so the documentation names only the values that it excludes.
        toml::Value::Array(_) => "all but `wchc`, `wchp`".to_owned(),
        toml::Value::Float(number) => number.to_string(),
        _ => value.to_string(),
    }
}

#[test]
fn every_key_is_documented_with_its_default() {
    let files = "certificate = \"c\"\nkey = \"k\"\n";
    let member = "id = 1\nmember = \"a:1\"\nadmin = \"127.0.0.1:2\"\n";
    let node = format!("node = 1\ndata_dir = \"/x\"\n[[members]]\n{member}");
    let mut of_members = taken::<MemberAddress>(member);
    let of_services = CATALOG.services().flat_map(|service| service.member_keys);
    of_members.extend(of_services.map(|key| (key.name.to_owned(), "none".to_owned())));
    let mut code = BTreeMap::from([
        (String::new(), taken::<NodeConfig>(&node)),
        ("[[members]]".to_owned(), of_members),
        ("[member_tls]".to_owned(), taken::<MemberTls>(&format!("{files}ca = \"a\""))),
        ("[admin_access]".to_owned(), taken::<AdminAccess>("")),
        ("[budget]".to_owned(), taken::<BudgetConfig>("")),
        ("[budget.SERVICE]".to_owned(), taken::<ShareConfig>("")),
        ("[tracing]".to_owned(), taken::<TracingConfig>("otlp = \"http://a:1\"")),
        ("[etcd.jwt]".to_owned(), taken::<EtcdJwt>("algorithm = \"HS256\"")),
    ]);
    for name in [
        "[zookeeper.tls]",
        "[etcd.tls]",
        "[redis.tls]",
        "[files.tls]",
        "[admin_tls]",
        "[metrics_tls]",
    ] {
        code.insert(name.to_owned(), taken::<ClientTls>(files));
    }
    for (name, defaults) in table(&Ok(ServicesConfig::default())) {
        let defaults = defaults.as_table().expect("a service has a table");
        code.insert(format!("[{name}]"), taken_by_service(&name, defaults));
    }
    let s3 = table(&Ok(ServicesConfig::default().files.s3));
    code.insert("[files.s3]".to_owned(), taken_by_service("files.s3", &s3));
    let page = documented();
    assert_eq!(page.keys().collect::<Vec<_>>(), code.keys().collect::<Vec<_>>());
    for (name, mut keys) in code {
        // A switch is not serialized while it has its default, and neither is a count of 0.
        for (key, default) in keys.iter_mut().filter(|(_, default)| *default == "none") {
            let documented_default = page[&name].get(key).filter(|documented_default| {
                ["false", "true", "0"].contains(&documented_default.as_str())
            });
            documented_default
                .into_iter()
                .for_each(|documented_default| default.clone_from(documented_default));
        }
        assert_eq!(page[&name], keys, "{name}");
    }
}
