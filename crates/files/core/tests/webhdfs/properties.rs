//! Seeded tests of the parsers, and tests of replies that are too large for a script.

use quorate_contracts::Random;
use quorate_files::webhdfs::Response;
use serde_json::Value;

use crate::scripts;
use crate::server::Server;

fn pick<'a>(random: &mut Random, choices: &[&'a str]) -> &'a str {
    choices[random.below(choices.len() as u64) as usize]
}

fn get(server: &mut Server, target: &str, pointer: &str) -> Value {
    let reply: Value = serde_json::from_slice(&server.call("GET", target, b"").body).unwrap();
    reply.pointer(pointer).unwrap_or_else(|| panic!("{target}: {reply}")).clone()
}

#[test]
fn any_name_survives_the_redirect_and_the_listing() {
    let parts = [
        "a", " ", "+", "%", "%41", "&", "?", "#", "=", ";", ",", "\"", "\\", "\n", "\u{1}", "é",
        "😀",
    ];
    let mut random = Random::new(1);
    for _ in 0..300 {
        let name: String = (0..5).map(|_| pick(&mut random, &parts)).collect();
        let by_python: String = name.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let by_java = name.replace('%', "%25").replace('?', "%3F").replace(' ', "%20");
        let mut server = Server::default();
        assert_eq!(server.call("PUT", &format!("/{by_java}?op=CREATE"), b"x").status, 201);
        assert_eq!(server.call("GET", &format!("/{by_python}?op=OPEN"), b"").body, b"x");
        assert_eq!(
            get(&mut server, "/?op=LISTSTATUS", "/FileStatuses/FileStatus/0/pathSuffix"),
            name
        );
    }
}

#[test]
fn a_mistyped_request_gets_valid_json_and_never_a_server_error() {
    let typos = [
        "",
        "%",
        "%00",
        "%ff",
        "/",
        "/.snapshot",
        "/..",
        "&",
        "=",
        ",",
        ":",
        "-",
        "é",
        "9223372036854775807",
    ];
    let mut random = Random::new(1);
    for path in scripts::all().iter().cycle().take(600) {
        let mut server = Server::default();
        for mut line in std::fs::read_to_string(path).unwrap().lines().map(str::to_owned) {
            let at = random.below(3 * line.len() as u64 + 1) as usize;
            let range = at..at + random.below(3) as usize;
            if line.get(range.clone()).is_some() {
                line.replace_range(range, pick(&mut random, &typos));
            }
            let reply = scripts::play(&mut server, &line).unwrap_or_default();
            assert!(!reply.starts_with("  5"), "{line}: {reply}");
        }
    }
}

#[test]
fn a_long_listing_is_one_array_or_several_batches() {
    let mut server = Server::default();
    (0..1_500).for_each(|name| _ = server.call("PUT", &format!("/{name:04}?op=MKDIRS"), b""));
    assert_eq!(
        get(&mut server, "/?op=LISTSTATUS", "/FileStatuses/FileStatus/1499/pathSuffix"),
        "1499"
    );
    for (after, remaining) in [("", 500), ("0498", 1), ("0499", 0)] {
        let target = format!("/?op=LISTSTATUS_BATCH&startAfter={after}");
        assert_eq!(get(&mut server, &target, "/DirectoryListing/remainingEntries"), remaining);
    }
}

#[test]
fn java_gets_json_without_a_content_type() {
    let response = Response::refused("why");
    assert_eq!(response.content_type(b"Java/17.0.2"), None);
    assert_eq!(response.content_type(b"curl/8.0"), Some("application/json"));
}

/// The expected values are the replies of Apache HDFS 3.4.2.
#[test]
fn checksums_equal_those_of_hdfs_at_the_boundaries_of_blocks() {
    let bytes = Vec::from_iter(0..251).repeat(21_000);
    for (length, expected) in [
        (513, "00000000ab994f19a9734efcd16576cfd7a9cfec"),
        (1_048_576, "000000005308c3e1a769f0720d623f114382e545"),
        (1_048_577, "00000800745e83782217476516c5d6f59dae93f0"),
        (2_097_852, "0000080090b7289f9ce594bdc6c3d239cc03987a"),
        (5_242_880, "00000800febd94da6f3ce9aba82b5cb4b7279c22"),
    ] {
        let mut server = Server::default();
        server.call("PUT", "/f?op=CREATE&blocksize=1048576", &bytes[..length]);
        let checksum = get(&mut server, "/f?op=GETFILECHECKSUM", "/FileChecksum/bytes");
        assert_eq!(checksum, format!("0000020000000000{expected}00000000"), "{length}");
    }
}

#[test]
fn extended_attributes_have_limits() {
    for (bytes, fitting) in [(1, 32), (16_382, 1), (16_383, 0), (8_000, 4)] {
        let mut server = Server::default();
        let value = "v".repeat(bytes);
        let mut set = |number| {
            let target =
                format!("/?op=SETXATTR&flag=CREATE&xattr.name=user.{number}&xattr.value={value}");
            server.call("PUT", &target, b"").status
        };
        assert_eq!((10..50).take_while(|number| set(*number) == 200).count(), fitting, "{bytes}");
    }
}
