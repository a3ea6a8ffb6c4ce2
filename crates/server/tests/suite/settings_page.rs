//! Generates `docs/reference/settings.md`. A key's meaning is the doc comment of its field, its
//! default is what a minimal table deserializes to, and the rest comes from `settings!`.

use quorate_runtime::config::units::Unit;
use quorate_runtime::config::{Applies, NodeConfig, Setting};
use quorate_server::{
    AdminAccess, BudgetConfig, CATALOG, ClientTls, EtcdJwt, Key, MemberAddress, MemberTls,
    ServicesConfig, ShareConfig, TracingConfig, cluster_key, declared_keys,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::page;

const INTRODUCTION: &str = "\
These are all keys of a node's [configuration file](../running/configuration.md). The column *changes* says how to set one:

- **at once**: with [`quorate config set`](../running/settings.md), as in `files.replication`. Running nodes take it up.
- **at a restart**: likewise, but a node takes it up when it starts.
- **file**: only in each node's file, which the node reads when it starts.

Sizes, rates and durations may have [units](../running/settings.md#units); a plain number has the unit in the column *values*.
*The share* and *the pool* are the service's [parts of the node](../running/budgets.md).
";

const HEAD: &str =
    "| key | default | values | changes | meaning |\n| --- | --- | --- | --- | --- |\n";

/// A table of the configuration.
struct Section {
    heading: &'static str,
    /// The table's path, which is empty for the top level.
    table: &'static str,
    /// The file below `crates/` that defines the struct.
    file: &'static str,
    shape: Shape,
    introduction: &'static str,
}

/// What serde says about a table's struct.
struct Shape {
    struct_name: &'static str,
    required: toml::Table,
    defaults: Value,
}

impl Shape {
    fn of<T: Serialize>(defaults: &T) -> Self {
        let struct_name = std::any::type_name::<T>().rsplit("::").next().unwrap();
        Self { struct_name, required: toml::Table::new(), defaults: json!(defaults) }
    }

    /// `required` is a table with only the required keys.
    fn with<T: Serialize + DeserializeOwned>(required: &str) -> Self {
        let defaults: T = toml::from_str(required).unwrap();
        Self { required: required.parse().unwrap(), ..Self::of(&defaults) }
    }
}

fn sections() -> Vec<Section> {
    let services = ServicesConfig::default();
    vec![
        Section {
            heading: "Node",
            table: "",
            file: "platform/runtime/src/config/mod.rs",
            shape: Shape::with::<NodeConfig>("node = 1\ndata_dir = '/x'\nmembers = []"),
            introduction: "These keys come before the first table.",
        },
        Section {
            heading: "Members",
            table: "members",
            file: "platform/runtime/src/config/members.rs",
            shape: Shape::with::<MemberAddress>("id = 1\nmember = 'a:1'\nadmin = '127.0.0.1:2'"),
            introduction: "One `[[members]]` for each [member](../running/members.md). Use the same list on every node.",
        },
        Section {
            heading: "ZooKeeper",
            table: "zookeeper",
            file: "zookeeper/service/src/config.rs",
            shape: Shape::of(&services.zookeeper),
            introduction: "`[zookeeper]`.",
        },
        Section {
            heading: "etcd",
            table: "etcd",
            file: "etcd/service/src/config.rs",
            shape: Shape::of(&services.etcd),
            introduction: "`[etcd]`.",
        },
        Section {
            heading: "Signed tokens",
            table: "etcd.jwt",
            file: "etcd/service/src/jwt/mod.rs",
            shape: Shape::with::<EtcdJwt>("algorithm = 'HS256'"),
            introduction: "`[etcd.jwt]`, for [etcd's own users](../using/etcd.md#users-and-tokens).",
        },
        Section {
            heading: "Redis",
            table: "redis",
            file: "redis/service/src/config.rs",
            shape: Shape::of(&services.redis),
            introduction: "`[redis]`. `CONFIG SET` changes the standard settings of [Redis](../using/redis.md).",
        },
        Section {
            heading: "Files",
            table: "files",
            file: "files/service/src/config.rs",
            shape: Shape::of(&services.files),
            introduction: "`[files]`. A node serves clients if `listen` is set, and stores chunks if `listen` or `directories` is set.\n\
                Give all nodes the same settings for replication, repair and users.",
        },
        Section {
            heading: "S3",
            table: "files.s3",
            file: "files/service/src/s3_config.rs",
            shape: Shape::of(&services.files.s3),
            introduction: "`[files.s3]`. The port shares `tls`, `replication` and the limits with WebHDFS.\n\
                A node with this port also stores chunks, unless `chunkserver` is false.",
        },
        Section {
            heading: "Jobs",
            table: "jobs",
            file: "jobs/service/src/config.rs",
            shape: Shape::of(&services.jobs),
            introduction: "`[jobs]`. A node that runs tasks also needs `[files]`.",
        },
        Section {
            heading: "Guests",
            table: "guests",
            file: "guests/service/src/config.rs",
            shape: Shape::of(&services.guests),
            introduction: "`[guests]`.",
        },
        Section {
            heading: "Budget",
            table: "budget",
            file: "platform/runtime/src/config/budget.rs",
            shape: Shape::with::<BudgetConfig>(""),
            introduction: "`[budget]` overrides what the node finds that it has.",
        },
        Section {
            heading: "Shares",
            table: "budget.SERVICE",
            file: "platform/runtime/src/config/budget.rs",
            shape: Shape::with::<ShareConfig>(""),
            introduction: "`[budget.SERVICE]` overrides one service's share.",
        },
        Section {
            heading: "TLS between members",
            table: "member_tls",
            file: "platform/runtime/src/tls/mod.rs",
            shape: Shape::with::<MemberTls>("certificate = 'c'\nkey = 'k'\nca = 'a'"),
            introduction: "`[member_tls]`. See [Certificates](../running/certificates.md).",
        },
        Section {
            heading: "TLS for clients",
            table: "admin_tls",
            file: "platform/runtime/src/tls/mod.rs",
            shape: Shape::with::<ClientTls>("certificate = 'c'\nkey = 'k'"),
            introduction: "`[zookeeper.tls]`, `[etcd.tls]`, `[redis.tls]`, `[files.tls]`, `[admin_tls]` and `[metrics_tls]`.",
        },
        Section {
            heading: "Admin access",
            table: "admin_access",
            file: "platform/runtime/src/config/tokens.rs",
            shape: Shape::with::<AdminAccess>(""),
            introduction: "`[admin_access]`. Requests without valid credentials get status 401, except `/health` and `/ready/PROTOCOL`.",
        },
        Section {
            heading: "Traces",
            table: "tracing",
            file: "platform/runtime/src/config/mod.rs",
            shape: Shape::with::<TracingConfig>("otlp = 'http://a:1'"),
            introduction: "`[tracing]`.",
        },
    ]
}

/// A struct's field, as its source declares it.
struct Field {
    name: String,
    rust_type: String,
    comment: String,
    attributes: String,
}

fn source(file: &str) -> String {
    std::fs::read_to_string(page::root().join("crates").join(file)).expect(file)
}

/// The doc comment of the item in the last line of `code`.
fn last_comment(code: &str) -> String {
    let above = code.lines().rev().skip(1).map(str::trim).filter(|line| !line.starts_with("#["));
    let mut lines: Vec<_> = above.map_while(|line| line.strip_prefix("/// ")).collect();
    lines.reverse();
    lines.join(" ")
}

impl Section {
    fn fields(&self) -> Vec<Field> {
        let code = source(self.file);
        let start = format!("pub struct {} {{\n", self.shape.struct_name);
        let body = code.split_once(&start).expect(&start).1;
        let mut fields = Vec::new();
        let mut item = String::new();
        for line in body.lines().take_while(|line| *line != "}") {
            item += &format!("{line}\n");
            let Some(declaration) = line.strip_prefix("    pub") else { continue };
            let (name, rust_type) = declaration.split_once(": ").unwrap();
            fields.push(Field {
                name: name.rsplit(' ').next().unwrap().to_owned(),
                rust_type: rust_type.replace("Option<", "").trim_end_matches([',', '>']).to_owned(),
                comment: last_comment(&item),
                attributes: item.lines().filter(|line| line.starts_with("    #[")).collect(),
            });
            item.clear();
        }
        fields.retain(|it| !it.attributes.contains("(skip)") && !it.attributes.contains("flatten"));
        for name in self.shape.defaults.as_object().unwrap().keys() {
            assert!(fields.iter().any(|it| it.name == *name), "{}: no field `{name}`", self.file);
        }
        match self.table {
            "" => fields.push(constant("server/src/keys.rs", "voters", "u64")),
            "members" => fields.extend(client_addresses()),
            _ => {}
        }
        fields
    }

    fn row(&self, field: &Field, keys: &[Key], sections: &[Section]) -> String {
        let Field { name, comment, .. } = field;
        let path = format!("{}.{name}", self.table);
        let path = path.trim_start_matches('.');
        assert!(!comment.is_empty(), "{path} needs a doc comment");
        let key = keys.iter().find(|key| key.name == path).or(cluster_key(path).ok());
        let values = match key.and_then(|key| Some(range(key.setting.unit?, &key.setting))) {
            Some(range) => range,
            // The budgets are not declared, but take units too.
            None if path.starts_with("budget.") && name.ends_with("_bytes") => "bytes".to_owned(),
            None => kind(field, sections),
        };
        let changes = match key.map(|key| key.setting.applies) {
            Some(Applies::AtOnce) => "at once",
            Some(Applies::AtRestart) => "at a restart",
            Some(Applies::FromFile) | None => "file",
        };
        let default = self.default_of(field, key);
        format!("| `{name}` | {default} | {values} | {changes} | {comment} |\n")
    }

    fn default_of(&self, field: &Field, key: Option<&Key>) -> String {
        // A key is not serialized while it has the value for which its attribute tests.
        let omitted =
            [("Not::not", "false"), ("is_off", "false"), ("is_true", "true"), ("is_zero", "0")];
        let omitted = omitted.iter().find(|(test, _)| field.attributes.contains(test));
        match &self.shape.defaults[&field.name] {
            _ if self.shape.required.contains_key(&field.name) => "required".to_owned(),
            Value::Array(list) if !list.is_empty() => "see meaning".to_owned(),
            Value::Null | Value::Array(_) | Value::Object(_) => {
                omitted.map_or("unset", |(_, value)| *value).to_owned()
            }
            value => key.and_then(|key| key.with_unit(value)).unwrap_or_else(|| value.to_string()),
        }
    }
}

/// A key that has no field. The constant that holds its name describes it.
fn constant(file: &str, name: &str, rust_type: &str) -> Field {
    let code = source(file);
    let quoted = format!("\"{name}\"");
    let mut uses = code.match_indices(&quoted).map(|(at, _)| &code[..at]);
    let definition = uses.find(|before| before.lines().next_back().unwrap().contains("const "));
    Field {
        name: name.to_owned(),
        rust_type: rust_type.to_owned(),
        comment: last_comment(definition.expect(name)),
        attributes: String::new(),
    }
}

/// The keys that services add to `[[members]]`.
fn client_addresses() -> impl Iterator<Item = Field> {
    CATALOG.services().flat_map(|service| {
        let file = format!("{}/service/src/service.rs", service.name);
        service.member_keys.iter().map(move |key| {
            constant(&file, key.name, if key.is_port { "SocketAddr" } else { "String" })
        })
    })
}

fn range(unit: Unit, setting: &Setting) -> String {
    let name = unit.name();
    let zero = if setting.may_be_zero { "0, or " } else { "" };
    match (setting.least, setting.most) {
        (0, u64::MAX) => name.to_owned(),
        (least, u64::MAX) => format!("{name}: {zero}from {}", unit.format(least)),
        (least, most) => format!("{name}: {zero}{} to {}", unit.format(least), unit.format(most)),
    }
}

/// The values of a key that has no declared unit.
fn kind(Field { name, rust_type, .. }: &Field, sections: &[Section]) -> String {
    let has_unit = name.split('_').any(|word| ["bytes", "ms", "seconds"].contains(&word));
    assert!(!has_unit, "declare `{name}` in `settings!`, so that it takes units");
    let element = rust_type.trim_start_matches("Vec<");
    if let Some(section) = sections.iter().find(|it| it.shape.struct_name == element) {
        return format!("[table](#{})", section.heading.to_lowercase().replace(' ', "-"));
    }
    let word = match rust_type.as_str() {
        "bool" => "true or false",
        "u8" | "u16" | "u32" | "u64" | "usize" | "f64" | "NodeId" => "number",
        "String" | "Algorithm" | "ClientCertificate" | "Coding" | "DashboardEdits"
        | "Durability" => "text",
        "PathBuf" => "path",
        "SocketAddr" => "IP:port",
        "IpAddr" => "IP address",
        "Vec<String" => "list of texts",
        "Vec<PathBuf" => "list of paths",
        map if map.starts_with("BTreeMap<") => "table",
        other => panic!("`{name}`: give the type {other} a word here, or a section"),
    };
    word.to_owned()
}

#[test]
fn the_page_of_released_settings_is_current() {
    let sections = sections();
    for service in CATALOG.services() {
        assert!(sections.iter().any(|it| it.table == service.name), "{}", service.name);
    }
    let keys = declared_keys();
    let mut text = INTRODUCTION.to_owned();
    for section in &sections {
        text += &format!("\n## {}\n\n{}\n\n{HEAD}", section.heading, section.introduction);
        text.extend(section.fields().iter().map(|field| section.row(field, &keys, &sections)));
    }
    page::check("settings.md", "All settings", &text);
}
