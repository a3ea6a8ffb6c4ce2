//! What tasks can read without a setting: the system's directories and the node's programs.

use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The system's directories. `/etc/resolv.conf` is listed separately, because it is often a link into `/run`.
const SYSTEM: [&str; 16] = [
    "/bin",
    "/sbin",
    "/lib",
    "/lib32",
    "/lib64",
    "/usr",
    "/etc",
    "/etc/resolv.conf",
    "/opt",
    "/proc",
    "/sys",
    "/snap",
    "/nix/store",
    "/gnu/store",
    "/var/cache/fontconfig",
    "/var/lib/sss/mc",
];
/// The names of directories that hold only programs.
const PROGRAMS: [&str; 3] = ["bin", "sbin", "shims"];
/// The sibling directories in which interpreters keep their libraries. Other siblings stay hidden, because
/// the parent may be a home directory or hold credentials.
const BESIDE_PROGRAMS: [&str; 5] = ["lib", "lib64", "libexec", "versions", "pyvenv.cfg"];

/// The system's directories, this binary, and the programs on the node's `PATH`.
pub(crate) fn usual_paths() -> Vec<PathBuf> {
    let mut paths = Vec::from(SYSTEM.map(PathBuf::from));
    paths.extend(std::env::current_exe());
    add_programs(&std::env::var_os("PATH").unwrap_or_default(), &mut paths);
    paths
}

fn add_programs(search_path: &OsStr, paths: &mut Vec<PathBuf>) {
    let is_system = |path: &Path| SYSTEM.iter().any(|it| path.starts_with(it));
    let folders =
        std::env::split_paths(search_path).filter(|it| it.is_absolute() && !is_system(it));
    for folder in folders {
        add_installation(&folder, paths);
        // A virtual environment has a link to its interpreter, and pipx has links to its programs.
        let entries = std::fs::read_dir(&folder).into_iter().flatten().flatten();
        let programs = entries.filter_map(|it| it.path().canonicalize().ok());
        for program in programs.filter(|it| is_executable(it) && !is_system(it)) {
            if !program.parent().is_some_and(|folder| add_installation(folder, paths)) {
                paths.push(program);
            }
        }
    }
}

/// Adds a directory of programs with its libraries. Returns whether it is one.
fn add_installation(folder: &Path, paths: &mut Vec<PathBuf>) -> bool {
    let has_programs = PROGRAMS.iter().any(|name| folder.ends_with(name));
    if has_programs && !paths.iter().any(|it| it == folder) {
        paths.push(folder.into());
        paths.extend(BESIDE_PROGRAMS.map(|name| folder.with_file_name(name)));
    }
    has_programs
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_path_opens_programs_and_their_libraries_but_not_their_neighbours() {
        let folder = tempfile::tempdir().unwrap();
        let home = folder.path().canonicalize().unwrap();
        let files = [
            ("venv/lib/module.py", 0o644, true),
            ("venv/pyvenv.cfg", 0o644, true),
            ("python/bin/python3", 0o755, true),
            ("python/lib/os.py", 0o644, true),
            (".cargo/bin/tool", 0o755, true),
            (".cargo/credentials.toml", 0o600, false),
            ("work/tool", 0o755, true),
            ("work/token", 0o600, false),
            ("work/ann/token", 0o600, false),
        ];
        for (name, mode, _) in files {
            let file = home.join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, "").unwrap();
            fs::set_permissions(file, fs::Permissions::from_mode(mode)).unwrap();
        }
        fs::create_dir(home.join("venv/bin")).unwrap();
        std::os::unix::fs::symlink("../../python/bin/python3", home.join("venv/bin/python3"))
            .unwrap();

        let folders = ["venv/bin", ".cargo/bin", "work"].map(|it| home.join(it));
        let mut paths = Vec::new();
        add_programs(&std::env::join_paths(folders).unwrap(), &mut paths);
        for (name, _, is_readable) in files {
            assert_eq!(
                paths.iter().any(|it| home.join(name).starts_with(it)),
                is_readable,
                "{name}"
            );
        }
    }
}
