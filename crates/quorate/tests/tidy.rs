//! Checks the project's rules: the layering in ARCHITECTURE.md, the purity of the core, and small
//! conventions. Each failure message explains how to fix the violation. To change a rule, update
//! the diagram, the table and the check in one commit.

#[path = "tidy/architecture.rs"]
mod architecture;
#[path = "tidy/module_tables.rs"]
mod module_tables;
#[path = "tidy/modules.rs"]
mod modules;
#[path = "tidy/promises.rs"]
mod promises;
#[path = "tidy/services.rs"]
mod services;
#[path = "tidy/source.rs"]
mod source;
#[path = "tidy/supervision.rs"]
mod supervision;
#[path = "tidy/workspace.rs"]
mod workspace;

use architecture::Architecture;
use source::Source;
use workspace::Workspace;

/// Whether a crate may use sockets, files, clocks, threads and system randomness.
fn does_io(name: &str) -> bool {
    const OTHERS: [&str; 10] = [
        "runtime",
        "management",
        "admin",
        "bulk",
        "http1",
        "owner",
        "server",
        "client",
        "mapreduce",
        "crawler",
    ];
    name.ends_with("-service") || is_command_line(name) || OTHERS.contains(&name)
}

/// Whether a crate is the binary or one of its libraries of commands. These may do I/O and print.
fn is_command_line(name: &str) -> bool {
    name == "quorate" || name == "cli" || name.starts_with("cli-")
}

/// The one folder of an otherwise pure crate that does I/O.
const IMPURE_FOLDER: &str = "backup/src/system/";

/// Dependencies that provide I/O or randomness.
const IMPURE_DEPENDENCIES: [&str; 5] = ["tokio", "getrandom", "rand", "rustix", "libc"];

/// Words forbidden in pure crates, each with an alternative.
const IMPURE_WORDS: [(&str, &str); 14] = [
    ("quorate_bulk", "files belong to the driver"),
    ("quorate_http1", "sockets belong to the driver; a core sees messages"),
    ("Instant", "take `now: contracts::Time` as an argument; the driver has the clock"),
    (
        "SystemTime",
        "the time of day reaches a core as `Input::WallClock`, a command as its `unix_ms`",
    ),
    ("std::fs", "files are behind `storage::Disk`, which the driver implements"),
    ("std::thread", "a core is one value with one way in; threads belong to the driver"),
    ("std::process", "processes belong to `quorate`"),
    ("std::env", "settings are arguments"),
    ("TcpStream", "sockets belong to the driver; a core sees messages"),
    ("TcpListener", "sockets belong to the driver; a core sees messages"),
    ("UdpSocket", "sockets belong to the driver; a core sees messages"),
    ("tokio", "async belongs to the driver; a core has `step` and `deadline`"),
    ("getrandom", "take a seed at construction and draw from `contracts::Random`"),
    (
        "collections::HashMap",
        "its order differs from run to run: use BTreeMap, or rustc-hash where no order can leak",
    ),
];

const LINES_MAX: usize = 800;

/// The longest function, from its signature to its closing brace.
const FUNCTION_LINES_MAX: usize = 100;

/// Fails the test if there are any violations, and lists them one per line.
fn report(complaints: &[String]) {
    assert!(complaints.is_empty(), "\n\n{}\n", complaints.join("\n"));
}

#[test]
fn every_crate_has_a_row_with_its_folder_and_its_reason() {
    let workspace = Workspace::load();
    let page = Architecture::load();
    let mut complaints = Vec::new();
    for (name, krate) in &workspace.crates {
        if !page.folders.contains(&(name.clone(), krate.folder().display().to_string())) {
            complaints.push(format!(
                "ARCHITECTURE.md: write a row | `{name}` | `{}` | what it is | why it is no module of another crate |",
                krate.folder().display()
            ));
        }
    }
    let gone = page.folders.iter().map(|it| &it.0).filter(|it| !workspace.crates.contains_key(*it));
    complaints.extend(
        gone.map(|name| format!("ARCHITECTURE.md: there is no crate `{name}`: remove its row")),
    );
    report(&complaints);
}

#[test]
fn dependencies_follow_the_layers_of_the_architecture_diagram() {
    let workspace = Workspace::load();
    let page = Architecture::load();
    let mut complaints = Vec::new();
    for (name, krate) in &workspace.crates {
        if page.row_of(name).is_none() {
            complaints.push(format!("ARCHITECTURE.md: draw `{name}` in a row of the picture"));
        }
        for used in krate.uses.iter().filter(|used| !page.may_use(name, used)) {
            complaints.push(format!(
                "`{name}` uses `{used}`, which is neither in a row below it nor at the end of an arrow in \
                 ARCHITECTURE.md's picture: move the shared words to `contracts`, or draw the arrow and say why"
            ));
        }
    }
    report(&complaints);
}

#[test]
fn no_crate_lies_in_another_and_no_folder_depends_on_one_above_it() {
    let crates = Workspace::load().crates;
    let page = Architecture::load();
    let place = |name: &String| {
        let top = crates[name].folder().iter().next().and_then(|it| it.to_str());
        page.folders.iter().position(|(_, folder)| folder.split('/').next() == top)
    };
    let mut complaints = Vec::new();
    for (name, krate) in &crates {
        for used in krate.uses.iter().filter(|used| place(used) < place(name)) {
            complaints.push(format!(
                "`{name}` uses `{used}`, whose folder is above its own in ARCHITECTURE.md's table"
            ));
        }
        if crates.iter().any(|(other, it)| other != name && krate.folder().starts_with(it.folder()))
        {
            complaints.push(format!("`{name}` lies inside another crate: move it beside that one"));
        }
    }
    report(&complaints);
}

#[test]
fn pure_crates_use_no_impure_apis_or_dependencies() {
    let workspace = Workspace::load();
    let mut complaints = Vec::new();
    for (name, krate) in workspace.pure() {
        for used in IMPURE_DEPENDENCIES.iter().filter(|used| krate.external.contains(**used)) {
            complaints.push(format!(
                "`{name}` is pure, and `{used}` does I/O: keep the pure part here, and move the rest to the service"
            ));
        }
        let files = krate.files("src").into_iter().map(|path| Source::read(&path));
        for file in files.filter(|file| !file.to_string().contains(IMPURE_FOLDER)) {
            for (word, instead) in IMPURE_WORDS {
                complaints.extend(
                    file.lines_with_word(word)
                        .map(|at| format!("{at}: `{word}` in a pure crate: {instead}")),
                );
            }
        }
    }
    report(&complaints);
}

#[test]
fn the_runtime_names_no_service() {
    report(&services::named_in_the_runtime(&Workspace::load()));
}

#[test]
fn the_modules_of_the_runtime_form_no_cycle() {
    let workspace = Workspace::load();
    for name in ["runtime", "management"] {
        let cycle = modules::cycle(&workspace.crates[name]);
        assert_eq!(cycle, None, "{name}: move what they share into a lower module; see `lib.rs`");
    }
}

#[test]
fn no_service_depends_on_the_io_of_another() {
    report(&services::coupled(&Workspace::load()));
}

#[test]
fn no_two_public_traits_share_a_name() {
    let mut seen = std::collections::BTreeMap::new();
    let mut complaints = Vec::new();
    for path in Workspace::load().crates.values().flat_map(|krate| krate.files("src")) {
        let file = Source::read(&path);
        for line in file.text.lines().filter_map(|line| line.strip_prefix("pub trait ")) {
            let name: String = line.chars().take_while(|it| it.is_alphanumeric()).collect();
            if let Some(other) = seen.insert(name.clone(), file.to_string()) {
                complaints.push(format!("{file}: {other} has a trait `{name}` too: rename one"));
            }
        }
    }
    report(&complaints);
}

/// An edit in one service must not rebuild the commands that do not show its configuration or status.
#[test]
fn only_the_listed_libraries_of_commands_depend_on_services() {
    let workspace = Workspace::load();
    let is_service = |name: &String| name == "server" || name.ends_with("-service");
    let users = workspace
        .crates
        .iter()
        .filter(|(name, krate)| is_command_line(name) && krate.uses.iter().any(is_service));
    let users: Vec<_> = users.map(|(name, _)| name.as_str()).collect();
    assert_eq!(users, ["cli-cluster", "quorate"]);
}

/// A lesson defeats a protocol's rule from outside. No server may be able to do the same.
#[test]
fn only_the_command_of_the_lessons_depends_on_them() {
    let crates = Workspace::load().crates;
    let users_of = |used: &str| {
        let users = crates.iter().filter(|(_, krate)| krate.uses.contains(used));
        Vec::from_iter(users.map(|(name, _)| name.as_str()))
    };
    assert_eq!(users_of("lessons"), ["cli-tools"]);
    assert_eq!(users_of("cli-tools"), ["cli-cluster", "quorate"]);
    let in_guest = std::fs::read_to_string(Workspace::root().join("guest/Cargo.lock")).unwrap();
    assert!(!in_guest.contains("quorate-lessons"), "quorate-guest depends on the lessons");
}

#[test]
fn threads_and_permanent_tasks_are_supervised() {
    report(&supervision::complaints(&Workspace::load()));
}

#[test]
fn libraries_do_not_print() {
    let workspace = Workspace::load();
    let mut complaints = Vec::new();
    for (_, krate) in workspace.crates.iter().filter(|(name, _)| !is_command_line(name)) {
        for file in krate.files("src").iter().map(|path| Source::read(path)) {
            for word in ["println!", "eprintln!", "print!", "eprint!", "dbg!"] {
                complaints.extend(file.lines_with_word(word).map(|at| {
                    format!("{at}: `{word}` in a library: return the value, or tell a `tracing` event with fields")
                }));
            }
        }
    }
    report(&complaints);
}

#[test]
fn files_are_short_and_start_with_a_module_comment() {
    let workspace = Workspace::load();
    let mut complaints = Vec::new();
    for krate in workspace.crates.values() {
        for file in
            krate.files("src").iter().chain(&krate.files("tests")).map(|path| Source::read(path))
        {
            if file.lines() > LINES_MAX {
                complaints.push(format!(
                    "{file}: {} lines: split it along a seam, {LINES_MAX} are the most",
                    file.lines()
                ));
            }
            if !file.text.starts_with("//!") {
                complaints.push(format!(
                    "{file}: open with `//!`: what the module is, its invariant, its source"
                ));
            }
        }
    }
    report(&complaints);
}

#[test]
fn module_tables_list_exactly_the_files_beside_them() {
    let workspace = Workspace::load();
    let files = workspace.sources();
    report(&files.flat_map(|path| module_tables::complaints(&path)).collect::<Vec<_>>());
}

#[test]
fn functions_are_short() {
    let mut complaints = Vec::new();
    for file in Workspace::load().sources().map(|path| Source::read(&path)) {
        for (line, length) in file.functions() {
            if length > FUNCTION_LINES_MAX {
                complaints.push(format!(
                    "{file}:{line}: split this function of {length} lines; the limit is {FUNCTION_LINES_MAX}"
                ));
            }
        }
    }
    report(&complaints);
}

#[test]
fn debug_assertions_run_in_the_tests() {
    let manifest = Source::read(&Workspace::root().join("Cargo.toml"));
    let mut complaints = Vec::new();
    for (name, krate) in &Workspace::load().crates {
        let is_on = manifest.code().any(|line| {
            line.starts_with(&format!("quorate-{name} = "))
                && line.contains("debug-assertions = true")
        });
        if is_on {
            continue;
        }
        for file in krate.files("src").iter().map(|path| Source::read(path)) {
            for word in
                ["debug_assert!", "debug_assert_eq!", "debug_assert_ne!", "debug_assertions"]
            {
                complaints.extend(file.lines_with_word(word).map(|place| {
                    format!("{place}: use `assert!`, or turn on `debug-assertions` for this crate in Cargo.toml")
                }));
            }
        }
    }
    report(&complaints);
}

#[test]
fn every_script_opens_with_a_sentence() {
    let workspace = Workspace::load();
    let mut complaints = Vec::new();
    for krate in workspace.crates.values() {
        for path in krate.scripts() {
            let file = Source::read(&path);
            let first = file.text.lines().next().unwrap_or_default();
            // The sentence may span several comment lines.
            let sentence: String =
                file.text.lines().take_while(|line| line.starts_with('#')).collect();
            if !first.starts_with("# ") || !sentence.contains('.') {
                complaints.push(format!(
                    "{file}: open with `# ` and a sentence that says what the script shows"
                ));
            }
        }
    }
    report(&complaints);
}

#[test]
fn every_promise_is_written_down_and_shown_by_a_test() {
    report(&promises::complaints(&Workspace::load()));
}

/// A dependency of tests must not turn on a feature of one of the binary's dependencies.
#[test]
fn the_tests_reuse_the_build_of_the_binary() {
    let of_tests = Workspace::packages_with_features(&["--workspace", "--edges=normal,build,dev"]);
    let of_binary = Workspace::packages_with_features(&["--edges=normal,build"]);
    let rebuilt = of_binary.difference(&of_tests).map(|package| {
        format!("`cargo test` has more features than {package}: turn them on in Cargo.toml")
    });
    report(&rebuilt.collect::<Vec<_>>());
}

#[test]
fn every_dependency_has_a_reason() {
    let complaints: Vec<_> = Workspace::dependency_lines()
        .into_iter()
        .filter(|(_, line)| {
            line.split_once(" # ").is_none_or(|(_, reason)| reason.trim().len() < 8)
        })
        .map(|(number, line)| {
            format!("Cargo.toml:{number}: say behind ` # ` why we depend on it: {line}")
        })
        .collect();
    report(&complaints);
}
