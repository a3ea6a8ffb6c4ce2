//! Finds the local files that a command needs, so that they are shipped with the job.
//!
//! A shipped file is read-only. A file that the command merely names, as in `--log run.log`, is
//! therefore not shipped.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use quorate_mapreduce::job::SideFile;
use quorate_mapreduce::storage::name;

const SCRIPT_SUFFIXES: [&str; 16] = [
    "awk", "bash", "jar", "jl", "jq", "js", "lua", "mjs", "php", "pl", "py", "pyz", "r", "rb",
    "sed", "sh",
];

/// Adds the files that the command needs and that exist below `folder`. Returns the command as the
/// tasks must run it: a script outside the folder is called by its name.
pub(super) fn ship(command: &str, folder: &Path, files: &mut Vec<SideFile>) -> String {
    let mut adapted = command.to_owned();
    for path in candidates(command, folder) {
        let parts: Vec<_> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
        let is_outside = parts.contains(&"..");
        let name = if is_outside { name(&path).to_owned() } else { parts.join("/") };
        if is_outside {
            adapted = adapted.replace(&path, &format!("./{name}"));
        }
        let provides =
            |file: &SideFile| file.name == name || name.starts_with(&format!("{}/", file.name));
        // If two scripts have the same name, the planner refuses the job.
        let is_other = |file: &SideFile| is_outside && file.path != path;
        if !files.iter().any(|file| provides(file) && !is_other(file)) {
            files.push(SideFile { path, name, is_archive: false });
        }
    }
    adapted
}

fn candidates(command: &str, folder: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut position = 0;
    let mut before = String::new();
    for word in words(command) {
        let path = match before.as_str() {
            "-m" if !word.contains('/') => format!("{}.py", word.replace('.', "/")),
            _ => word.split_once("=./").map_or(word.clone(), |(_, rest)| format!("./{rest}")),
        };
        let is_needed = match before.as_str() {
            ">" => false,
            "<" | "-f" => true,
            _ => {
                path.starts_with("./")
                    || (position < 2 && path.contains(['.', '/']))
                    || is_script(&folder.join(&path), position)
            }
        };
        if is_needed && !path.starts_with('/') && folder.join(&path).is_file() {
            found.push(path);
        } else if before == "-c" {
            found.extend(candidates(&word, folder));
        }
        position =
            if ["|", "&", ";", "(", "\n"].contains(&word.as_str()) { 0 } else { position + 1 };
        before = word;
    }
    found
}

/// A file without a suffix does not replace an installed program of the same name.
fn is_script(path: &Path, position: usize) -> bool {
    let suffix = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    let is_installed = || {
        let folders = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&folders)
            .any(|it| it.is_absolute() && it.join(path.file_name().unwrap_or_default()).is_file())
    };
    let mut start = [0; 2];
    SCRIPT_SUFFIXES.contains(&suffix.as_str())
        || (path.is_file()
            && File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok()
            && start == *b"#!"
            && (position > 0 || !is_installed()))
}

/// The words of a shell command, without their quotes. Each operator character is a word too.
fn words(command: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut rest = command.chars();
    while let Some(c) = rest.next() {
        match (c, quote) {
            ('\\', None | Some('"')) => word.extend(rest.next()),
            ('\'' | '"', None) => quote = Some(c),
            _ if quote == Some(c) => quote = None,
            (' ' | '\t', None) => words.push(std::mem::take(&mut word)),
            ('|' | '&' | ';' | '(' | ')' | '<' | '>' | '`' | '\n', None) => {
                words.extend([std::mem::take(&mut word), c.into()])
            }
            _ => word.push(c),
        }
    }
    words.into_iter().chain([word]).filter(|word| !word.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_shipped_however_the_command_names_them() {
        let scratch = tempfile::tempdir().unwrap();
        let folder = scratch.path().join("here");
        std::fs::create_dir_all(folder.join("jobs")).unwrap();
        for name in ["map.py", "my map.py", "jobs/m.py", "../up.py", "mapper", "cat"] {
            std::fs::write(folder.join(name), "#!/bin/sh\n").unwrap();
        }
        for name in ["rules", "run.log", "stop.txt"] {
            std::fs::write(folder.join(name), "text\n").unwrap();
        }
        for (command, names) in [
            ("python3 -u map.py", "map.py"),
            ("env A=1 timeout 9 python3 -W ignore map.py --log run.log >./stop.txt", "map.py"),
            ("./jobs/m.py", "jobs/m.py"),
            ("cat|python3 jobs/m.py|sort;./map.py", "jobs/m.py, map.py"),
            ("python3 -m jobs.m", "jobs/m.py"),
            ("python3 'my map.py' --stop=./stop.txt", "my map.py, stop.txt"),
            ("sh -c 'cat | mapper'", "mapper"),
            ("awk -F, -f rules", "rules"),
            ("python3 -u ../up.py", "up.py"),
            ("grep rules /etc/passwd absent.py", ""),
        ] {
            let mut files = Vec::new();
            assert_eq!(ship(command, &folder, &mut files), command.replace("../", "./"));
            assert_eq!(
                files.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(", "),
                names,
                "{command}"
            );
        }
        let mut files = vec![SideFile::new("jobs", false)];
        ship("./jobs/m.py", &folder, &mut files);
        assert_eq!(files.len(), 1);
    }
}
