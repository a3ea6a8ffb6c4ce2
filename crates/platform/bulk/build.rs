//! Fails the build with a one-line error on systems other than Linux. All crates that need Linux depend on
//! this one, and Cargo runs this script long before it compiles them.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!(
            "cargo::error=Quorate runs only on Linux: on macOS or Windows, use a container or WSL 2 (see docs/running/install.md)."
        );
    }
}
