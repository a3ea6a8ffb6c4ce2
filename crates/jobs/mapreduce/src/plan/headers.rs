//! Compares the headers of a job's tables, because each task sees only one file.

use crate::definition::Options;
use crate::error::{Error, Result, excerpt};
use crate::storage::{Entry, Storage};
use crate::{input, parallel};

/// Makes all files give the same columns, in the order of the first file, or names one that cannot.
pub(super) fn match_columns(
    options: &mut Options,
    storage: &dyn Storage,
    files: &[Entry],
) -> Result<()> {
    let Some(csv) = &options.csv else { return Ok(()) };
    if csv.has_no_header || (files.len() < 2 && !options.is_header_assumed) {
        return Ok(());
    }
    let headers = parallel::map(parallel::REQUESTS, files.len(), |at| {
        match input::column_names(options, csv, storage, &files[at]) {
            // Ignore the error here, because the task that reads this file will report it.
            Err(Error::BadData(_)) => Ok(Vec::new()),
            names => names,
        }
    })?;
    let mut tables = files.iter().zip(&headers).filter(|(_, names)| !names.is_empty());
    let Some((first_file, first)) = tables.next() else { return Ok(()) };
    let order = folded(first);
    let names = sorted(first);
    let can_reorder = csv.columns.is_empty() && names.windows(2).all(|pair| pair[0] != pair[1]);
    let mut is_reordered = false;
    for (file, header) in tables.filter(|(_, header)| folded(header) != order) {
        if !can_reorder || sorted(header) != names {
            return Err(Error::BadData(format!(
                "{} has the columns {}, but {} has {}: name common ones with --columns, or read them \
                 by position with --no-header --skip-lines {}",
                file.path,
                excerpt(header.join(", ").as_bytes()),
                first_file.path,
                excerpt(first.join(", ").as_bytes()),
                csv.skipped_lines + 1,
            )));
        }
        is_reordered = true;
    }
    if is_reordered && let Some(csv) = &mut options.csv {
        csv.columns.clone_from(first);
    }
    Ok(())
}

fn folded(names: &[String]) -> Vec<String> {
    names.iter().map(|name| name.to_lowercase()).collect()
}

fn sorted(names: &[String]) -> Vec<String> {
    let mut names = folded(names);
    names.sort_unstable();
    names
}
