//! Tests a WebHDFS server through the `opendal` crate.
//!
//! Usage: `opendal-webhdfs HOST:PORT [SETTING=VALUE...]`, with settings of opendal's WebHDFS
//! service. Each case has a new directory as its root. The last line is `N passed, M failed`.
//!
//! The service offers neither rename nor copy. It sends `CONCAT` and `RENAME` to complete a write
//! of several chunks.
#![allow(clippy::disallowed_methods, reason = "a client may read the clock")]

mod cases;

use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use opendal::services::Webhdfs;
use opendal::{HttpTransporter, Operator};
use opendal_http_transport_reqwest::ReqwestTransport;

const CASE_TIMEOUT: Duration = Duration::from_secs(120);

fn operator(address: &str, root: &str, settings: &[String]) -> Operator {
    let fixed = [("endpoint", address), ("root", root), ("atomic_write_dir", cases::STAGING)];
    let given = settings.iter().map(|word| word.split_once('=').expect("SETTING=VALUE"));
    let all = fixed.into_iter().chain(given).map(|(key, value)| (key.into(), value.into()));
    Operator::from_iter::<Webhdfs>(all).expect("the settings are valid")
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some((address, settings)) = arguments.split_first() else {
        eprintln!("usage: opendal-webhdfs HOST:PORT [SETTING=VALUE...]");
        return ExitCode::from(64);
    };
    HttpTransporter::install_default(ReqwestTransport::default());
    let run = SystemTime::UNIX_EPOCH.elapsed().expect("the clock is after 1970").as_nanos();

    let mut failed = 0;
    for (name, case) in cases::ALL {
        let files = operator(address, &format!("/opendal/{run}/{name}"), settings);
        // A task of its own keeps a failed assertion from ending the run.
        let failure = match tokio::spawn(tokio::time::timeout(CASE_TIMEOUT, case(files))).await {
            Ok(Ok(Ok(()))) => {
                println!("ok    {name}");
                continue;
            }
            Ok(Ok(Err(error))) => error.to_string(),
            Ok(Err(timeout)) => timeout.to_string(),
            Err(panic) => panic.to_string(),
        };
        println!("FAIL  {name}: {failure}");
        failed += 1;
    }
    println!("{} passed, {failed} failed", cases::ALL.len() - failed);
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
