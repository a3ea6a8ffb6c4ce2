//! `import redis --follow`: applies the source's writes to the copy until the operator cuts over.

use std::io::{self, stdin};
use std::sync::mpsc::channel;

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::resp::number;
use quorate_cli::servers::Endpoints;
use quorate_server::unix_ms;

use super::redis::{IF_UNSUPPORTED, RedisData, count_keys};
use super::redis_sync::{Source, last_offset};

/// Returns once `data` has every write that the server had made when Enter was pressed.
pub(super) fn follow(
    server: &Endpoints,
    mut source: Source,
    data: &mut RedisData,
) -> Result<(), Failure> {
    let what = format!("follow {}", server.address(0));
    let lost = |error: io::Error| {
        let help = "is the server running, and is its `client-output-buffer-limit replica` high enough? nothing was written";
        Failure::new(Kind::Unreachable, &what, error, help)
    };
    source.end_file().map_err(lost)?;
    let keys = count_keys(&data.store);
    print_message(&format!(
        "copied {keys} keys, and following; stop the server's writers, then press Enter"
    ));
    let (sender, entered) = channel();
    std::thread::spawn(move || {
        sender.send(stdin().read_line(&mut String::new()).is_ok_and(|n| n > 0))
    });
    let mut db = 0;
    let mut end = None;
    while end.is_none_or(|end| source.offset < end) {
        if let Some(command) = source.next_command().map_err(lost)? {
            let args: Vec<_> = command.iter().map(Vec::as_slice).collect();
            apply(data, &mut db, &args).map_err(|error| {
                let start = args[..args.len().min(2)].join(&b' ');
                let cause = format!("\"{}\": {error}", start.escape_ascii());
                Failure::new(Kind::BadInput, &what, cause, IF_UNSUPPORTED)
            })?;
        }
        match entered.try_recv() {
            Ok(true) => end = Some(last_offset(server).map_err(lost)?),
            Ok(false) => {
                let help =
                    "run it in a terminal, or send it a line to cut over; nothing was written";
                return Err(Failure::new(
                    Kind::BadInput,
                    &what,
                    "the standard input has ended",
                    help,
                ));
            }
            Err(_) => {}
        }
    }
    Ok(())
}

fn apply(data: &mut RedisData, db: &mut usize, args: &[&[u8]]) -> Result<(), String> {
    match (&args.first().copied().unwrap_or_default().to_ascii_lowercase()[..], args) {
        // The server reports an offset only between transactions.
        (b"ping" | b"replconf" | b"multi" | b"exec" | b"publish" | b"spublish", _) => Ok(()),
        (b"select", [_, index]) => {
            number(index).map(|index| *db = index).ok_or("no database".into())
        }
        // These record the present time. Other commands carry any time that they need.
        (b"xclaim" | b"xgroup" | b"xreadgroup", _) => {
            let past_ms = std::mem::replace(&mut data.now_ms, unix_ms().cast_signed());
            let result = data.execute(*db, args);
            data.now_ms = past_ms;
            result
        }
        _ => data.execute(*db, args),
    }
}
