//! The subcommands that copy trees: `put`, `get`, `cp` and `sync`.

use std::time::Instant;

use quorate_cli::failure::print_result;
use quorate_cli::terminal::{Progress, bytes, counted, printable};
use quorate_client::files::{Result, Status};
use serde_json::json;

use super::arguments::{Copying, Syncing};
use super::session::{Session, invalid};
use super::transfer::{
    Cloning, Direction, Download, Existing, Options, Transfer, Upload, absolute, local_sources,
};

impl Copying {
    fn options(&self) -> Options {
        let existing = match (self.force, self.skip_existing) {
            (true, _) => Existing::Overwrite,
            (_, true) => Existing::Skip,
            _ => Existing::Refuse,
        };
        Options {
            existing,
            threads: self.flags.parallel,
            preserve: self.flags.preserve,
            ..Options::default()
        }
    }

    fn cluster_sources(&self) -> Vec<String> {
        self.sources.iter().map(|source| source.to_string_lossy().into_owned()).collect()
    }
}

pub(super) fn put(session: &Session, upload: &Upload<'_>, copy: &Copying) -> Result<()> {
    let to = session.path(&copy.destination)?;
    let started = Instant::now();
    let progress = if copy.sources != ["-"] {
        let sources = local_sources(&copy.sources, &session.problems)?;
        Transfer::new(upload, copy.options(), &session.problems).run(
            sources,
            &to,
            &copy.destination,
        )?
    } else if copy.skip_existing && session.files.find(&to)?.is_some() {
        Progress::default()
    } else {
        upload.stdin(&to, copy.force)?
    };
    report(session, progress, started, &[]);
    Ok(())
}

pub(super) fn get(session: &Session, copy: &Copying) -> Result<()> {
    let sources = session.available(&copy.cluster_sources())?;
    let started = Instant::now();
    let download = Download(&session.files);
    let to = &copy.destination;
    let transfer = Transfer::new(&download, copy.options(), &session.problems);
    report(session, transfer.run(sources, &absolute(to)?, to)?, started, &[]);
    Ok(())
}

pub(super) fn cp(session: &Session, copy: &Copying) -> Result<()> {
    let pairs = session.targets(&copy.cluster_sources(), &copy.destination)?;
    let started = Instant::now();
    Cloning::check(&pairs)?;
    let cloning = Cloning(&session.files);
    let progress = Transfer::new(&cloning, copy.options(), &session.problems).run_exactly(pairs)?;
    report(session, progress, started, &[]);
    Ok(())
}

pub(super) fn sync(session: &Session, sync: &Syncing) -> Result<()> {
    let Syncing { source, destination, .. } = sync;
    let is_uri = source
        .split_once(":/")
        .is_some_and(|(scheme, _)| ["hdfs", "webhdfs", "swebhdfs"].contains(&scheme));
    if sync.get || is_uri {
        let top = session.files.status(&session.path(source)?)?;
        return mirror(session, sync, &Download(&session.files), top, absolute(destination)?);
    }
    let upload =
        Upload { files: &session.files, replication: None, part_bytes: Upload::PART_BYTES };
    let top = local_sources(&[source], &session.problems)?.pop();
    let to = session.path(destination)?;
    top.map_or(Ok(()), |top| mirror(session, sync, &upload, top, to))
}

fn mirror(
    session: &Session,
    sync: &Syncing,
    direction: &dyn Direction,
    top: Status,
    to: String,
) -> Result<()> {
    if sync.delete && !top.is_directory {
        return Err(invalid(&top.path, "Is not a directory, so --delete has no meaning"));
    }
    let &Syncing { delete, dry_run, .. } = sync;
    let started = Instant::now();
    let threads = sync.flags.parallel;
    let preserve = sync.flags.preserve;
    let options = Options {
        existing: Existing::Update,
        threads,
        preserve,
        delete,
        dry_run,
        plain_modes: false,
    };
    let transfer = Transfer::new(direction, options, &session.problems);
    let progress = match top.is_directory {
        true => transfer.run_exactly(vec![(top, to)])?,
        false => transfer.run(vec![top], &to, &sync.destination)?,
    };
    let changes = transfer.into_changes();
    if dry_run && !session.json {
        changes
            .iter()
            .for_each(|(change, path)| print_result(&format!("{change:6} {}", printable(path))));
    } else {
        report(session, progress, started, &changes);
    }
    Ok(())
}

fn report(session: &Session, progress: Progress, started: Instant, changes: &[(&str, String)]) {
    let counts = [progress.files, progress.moved, progress.skipped];
    let [files, moved, skipped] = counts.map(|count| count.into_inner());
    let paths = |kind| Vec::from_iter(changes.iter().filter(|it| it.0 == kind).map(|it| &it.1));
    let copied = paths("copy");
    let deleted = paths("delete");
    let problems = session.problems.messages();
    let seconds = started.elapsed().as_secs_f64();
    let count = counted(files, "file");
    let rate = bytes((moved as f64 / seconds) as u64);
    let mut text = format!("{count}, {} in {seconds:.2} s ({rate}/s)", bytes(moved));
    if skipped > 0 {
        text += &format!("; {} were there already", bytes(skipped));
    }
    if !deleted.is_empty() {
        text += &format!("; {} deleted", deleted.len());
    }
    let mut json = json!({"files": files, "bytes": moved, "skipped_bytes": skipped, "seconds": seconds, "problems": problems});
    if !changes.is_empty() {
        json["copied"] = json!(copied);
        json["deleted"] = json!(deleted);
    }
    session.print(&json, if files == 0 && !problems.is_empty() { "" } else { &text });
}
