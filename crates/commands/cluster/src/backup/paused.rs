//! Tells the operator which lifecycle rules a restore has paused, and how to resume them.

use quorate_cli::failure::print_message;
use quorate_cli::terminal::printable;
use quorate_s3::Paused;
use serde_json::Value;

const HOW_TO_RESUME: &str = "\
Restored objects keep their old times, so these rules could delete them at once. To resume the rules of a bucket:

  aws s3api get-bucket-lifecycle-configuration --bucket BUCKET --query '{Rules: Rules}' --output json >rules.json
  # in rules.json, set their Status to Enabled
  aws s3api put-bucket-lifecycle-configuration --bucket BUCKET --lifecycle-configuration file://rules.json
";

pub(super) fn announce(all: &[Paused]) {
    for Paused { path, rules } in all {
        print_message(&printable(format!(
            "paused the lifecycle rules of {path}: {}",
            rules.join(", ")
        )));
    }
    if !all.is_empty() {
        print_message(HOW_TO_RESUME);
    }
}

/// The rules' IDs by the path of their bucket.
pub(super) fn json(all: &[Paused]) -> Value {
    Value::from_iter(all.iter().map(|it| (it.path.clone(), it.rules.clone())))
}
