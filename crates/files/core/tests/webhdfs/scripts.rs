//! The golden scripts in `tests/scripts/`. A request is `METHOD TARGET [BODY]`, and the indented line below it is the
//! reply after any redirect. `UPDATE_GOLDENFILES=1` rewrites the replies.

use std::fs;
use std::path::PathBuf;

use quorate_files::webhdfs::Response;
use serde_json::Value;

use crate::server::Server;

pub(crate) fn all() -> Vec<PathBuf> {
    let entries = fs::read_dir("tests/scripts").unwrap();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.unwrap().path()));
    paths.sort();
    paths
}

/// If `line` is a request, runs it and returns the reply as one line. Also checks that any JSON in
/// the reply is valid.
pub(crate) fn play(server: &mut Server, line: &str) -> Option<String> {
    if line.starts_with(['#', ' ']) {
        return None;
    }
    let (method, rest) = line.split_once(' ')?;
    let (target, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let Response { status, location, body, .. } = server.call(method, target, body.as_bytes());
    let mut text = location.unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned());
    if text.starts_with('{') {
        let json: Value = serde_json::from_slice(&body).expect(line);
        if let Some(error) = json.get("RemoteException") {
            text = ["exception", "message"].map(|key| error[key].as_str().unwrap()).join(": ");
        }
    }
    Some(format!("  {status} {}", text.replace('\0', "\\0")).trim_end().to_owned())
}

/// GFS-10: the replies of WebHDFS. GFS-5: a record is appended once. GFS-6: undelete. GFS-8: snapshots.
#[test]
fn scripts_give_their_recorded_replies() {
    for path in all() {
        let script = fs::read_to_string(&path).unwrap();
        let mut server = Server::default();
        let inputs = script.lines().filter(|line| !line.starts_with(' '));
        let lines = inputs.flat_map(|line| [Some(line.to_owned()), play(&mut server, line)]);
        let lines = Vec::from_iter(lines.flatten());
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            fs::write(&path, lines.join("\n") + "\n").unwrap();
            continue;
        }
        for (index, line) in lines.iter().enumerate() {
            assert_eq!(
                Some(line.as_str()),
                script.lines().nth(index),
                "{}:{}",
                path.display(),
                index + 1
            );
        }
    }
}
