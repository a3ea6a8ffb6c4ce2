//! The client's side of RESP2.

use quorate_checker::Value;

/// Encodes a command whose arguments are separated by spaces.
pub(super) fn encode(command: &str) -> String {
    let args: Vec<_> =
        command.split(' ').map(|arg| format!("${}\r\n{arg}\r\n", arg.len())).collect();
    format!("*{}\r\n{}", args.len(), args.concat())
}

/// Decodes complete replies. Their strings must not contain line breaks. Status and error replies
/// keep their leading `+` or `-`.
pub(super) fn decode(bytes: &[u8]) -> Vec<Value> {
    let mut lines = str::from_utf8(bytes).expect("the clients store only text").lines();
    std::iter::from_fn(|| decode_one(&mut lines)).collect()
}

fn decode_one(lines: &mut std::str::Lines<'_>) -> Option<Value> {
    let scalar = |text: &str| text.parse().map_or_else(|_| Value::Text(text.into()), Value::Int);
    let line = lines.next()?;
    Some(match line.split_at(1) {
        ("$" | "*", "-1") | ("*", "0") => Value::Nil,
        ("$", _) => scalar(lines.next()?),
        (":", number) => scalar(number),
        ("*", count) => {
            let items = (0..count.parse::<usize>().ok()?).map(|_| decode_one(lines));
            Value::List(items.collect::<Option<_>>()?)
        }
        _ => Value::Text(line.into()),
    })
}
