//! Sends calls of `fcntl` to `src/fcntl.rs`.

fn main() {
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "wasi") {
        println!("cargo::rustc-link-arg=--wrap=fcntl");
    }
}
