//! `quorate hadoop install`: creates the directory layout that tools expect in `HADOOP_HOME`.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use quorate_cli::failure::{Failure, Kind, print_message, print_result};
use quorate_cli::target;
use quorate_client::files::ALIASES_VARIABLE;

use super::VERSION;

const HEADER: &str = "#!/bin/sh\n# Written by `quorate hadoop install`.\n";
/// These variables are saved in the generated scripts. Tokens are left out, because other users can
/// read the scripts.
const SAVED_VARIABLES: [&str; 3] = ["QUORATE_FILES", "QUORATE_JOBS", ALIASES_VARIABLE];

pub(super) fn run(directory: &str) -> u8 {
    match install(Path::new(directory)) {
        Ok(home) => {
            print_result(&format!("export HADOOP_HOME={}", quoted(&home.to_string_lossy())));
            print_result("export PATH=\"$HADOOP_HOME/bin:$PATH\"");
            0
        }
        Err(error) => {
            let what = format!("install into {directory}");
            let help = "name a new directory that you can write to";
            print_message(&format!("quorate: {}", Failure::new(Kind::Data, what, error, help)));
            1
        }
    }
}

fn install(directory: &Path) -> io::Result<PathBuf> {
    let home = std::path::absolute(directory)?;
    let programs = ["bin/hadoop", "bin/hdfs", "bin/mapred", "bin/yarn"].map(|name| home.join(name));
    let is_ours =
        |path: &Path| fs::read(path).is_ok_and(|text| text.starts_with(HEADER.as_bytes()));
    if let Some(path) =
        programs.iter().find(|path| path.symlink_metadata().is_ok() && !is_ours(path))
    {
        return Err(io::Error::other(format!(
            "{} belongs to another installation",
            path.display()
        )));
    }
    for name in ["bin", "logs", "share/hadoop/tools/lib"] {
        fs::create_dir_all(home.join(name))?;
    }
    for path in programs {
        fs::write(&path, script(&home)?)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
    }
    // An empty jar file is sufficient, because tools only locate it and pass its name on the
    // command line.
    let jar = home.join(format!("share/hadoop/tools/lib/hadoop-streaming-{VERSION}.jar"));
    fs::File::options().append(true).create(true).open(jar)?;
    Ok(home)
}

fn script(home: &Path) -> io::Result<String> {
    let remembered = SAVED_VARIABLES.iter().filter_map(|&name| Some((name, env::var(name).ok()?)));
    let remembered = remembered.chain(target::absolute_name().map(|name| (target::VARIABLE, name)));
    let mut script = HEADER.to_owned();
    for (name, value) in remembered.chain([("HADOOP_HOME", home.display().to_string())]) {
        script += &format!("[ -n \"${name}\" ] || export {name}={}\n", quoted(&value));
    }
    let program = quoted(&env::current_exe()?.to_string_lossy());
    Ok(format!("{script}exec {program} hadoop \"$@\"\n"))
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
