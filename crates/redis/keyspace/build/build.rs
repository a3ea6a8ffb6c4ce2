//! Compiles the files of Lua 5.1 that we patch, and `sandbox.c`.
//!
//! mlua builds stock Lua from the crate `lua-src`. We take the same sources, apply `patches.rs`, and
//! link the resulting objects whole. They come before mlua's archive on the linker's command line,
//! so the linker takes only the other files from that archive.

mod patches;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::{env, fs, panic};

fn main() {
    println!("cargo::rerun-if-changed=build");
    println!("cargo::rerun-if-env-changed=QUORATE_LUA_SOURCES");
    let sources = env::var_os("QUORATE_LUA_SOURCES").map_or_else(find_sources, PathBuf::from);
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let mut build = cc::Build::new();
    for (name, text) in patched(&sources) {
        fs::write(out.join(name), text).expect("OUT_DIR is writable");
        if name.ends_with(".c") {
            build.file(out.join(name));
        }
    }
    println!("cargo::rustc-check-cfg=cfg(dev_profile)");
    if env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo::rustc-cfg=dev_profile");
        build.define("LUA_USE_APICHECK", None);
    }
    build
        .file("build/sandbox.c")
        .includes([Path::new("build"), &sources])
        .define("LUA_USE_POSIX", None)
        .warnings(false)
        .link_lib_modifier("+whole-archive")
        .compile("quorate_lua");
}

/// `lua-src` does not export the path of its sources, but the location of a panic inside it reveals that
/// path.
fn find_sources() -> PathBuf {
    let (sender, files) = mpsc::channel();
    panic::set_hook(Box::new(move |info| {
        let _ = sender.send(info.location().map(|at| PathBuf::from(at.file())));
    }));
    let _ = panic::catch_unwind(|| lua_src::Build::new().target("none").build(lua_src::Lua51));
    drop(panic::take_hook());
    let file = files.try_recv().ok().flatten().unwrap_or_default();
    let sources = file.ancestors().nth(2).map(|root| root.join("lua-5.1.5"));
    sources
        .filter(|sources| sources.is_dir())
        .expect("set QUORATE_LUA_SOURCES to the folder lua-5.1.5 of the crate lua-src")
}

fn patched(sources: &Path) -> BTreeMap<&'static str, String> {
    let mut files = BTreeMap::new();
    for &(name, old, new) in patches::PATCHES {
        let text = files.entry(name).or_insert_with(|| {
            let text = fs::read_to_string(sources.join(name)).expect("Lua's sources are readable");
            format!("#include \"sandbox.h\"\n#line 1\n{text}")
        });
        assert_eq!(text.matches(old).count(), 1, "{name} must contain `{old}` once");
        *text = text.replace(old, &new.replace("$0", old));
    }
    files
}
