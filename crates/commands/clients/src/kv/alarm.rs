//! `quorate kv alarm`: lists and disarms alarms. A store that ran out of space refuses puts until its alarm is
//! disarmed.

use clap::Subcommand;
use quorate_cli::failure::{print_message, print_result};
use quorate_client::kv::pb::alarm_request::AlarmAction;
use quorate_client::kv::{Kv as Client, KvError, pb};
use serde_json::{Value, json};

#[derive(Subcommand)]
#[command(after_help = "Example:\n  quorate kv alarm list")]
pub(super) enum Alarm {
    /// List active alarms and the members that raised them
    #[command(after_help = "Example:\n  quorate kv alarm list --json")]
    List,
    /// Disarm all active alarms and print them
    #[command(after_help = "Example (clearing a NOSPACE alarm):
  quorate kv del --prefix old/
  quorate kv compact 1234        `quorate kv status` shows the newest revision
  quorate kv alarm disarm

If there is still no space, the next write raises the alarm again.")]
    Disarm,
}

impl Alarm {
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<(), KvError> {
        let raised = ask(client, AlarmAction::Get, pb::AlarmMember::default()).await?;
        let reported = match self {
            Self::List => raised,
            Self::Disarm => disarm(client, raised).await?,
        };
        if json {
            let alarms: Vec<Value> = reported.iter().map(value).collect();
            print_result(&json!({ "alarms": alarms }).to_string());
        } else if reported.is_empty() {
            print_message("no alarm is raised");
        } else {
            reported.iter().for_each(|alarm| print_result(&line(alarm)));
        }
        Ok(())
    }
}

/// Disarms alarms one at a time, as etcd's client does, because each API call can clear only one
/// alarm on one member.
async fn disarm(
    client: &Client,
    raised: Vec<pb::AlarmMember>,
) -> Result<Vec<pb::AlarmMember>, KvError> {
    let mut disarmed = Vec::new();
    for alarm in raised {
        disarmed.extend(ask(client, AlarmAction::Deactivate, alarm).await?);
    }
    Ok(disarmed)
}

async fn ask(
    client: &Client,
    action: AlarmAction,
    of: pb::AlarmMember,
) -> Result<Vec<pb::AlarmMember>, KvError> {
    let member_id = of.member_id;
    let alarm = of.alarm;
    let request = pb::AlarmRequest { action: action.into(), member_id, alarm };
    Ok(client.alarm(request).await?.alarms)
}

fn value(alarm: &pb::AlarmMember) -> Value {
    json!({ "member": alarm.member_id, "alarm": alarm.alarm().as_str_name() })
}

fn line(alarm: &pb::AlarmMember) -> String {
    format!("n{} {}", alarm.member_id, alarm.alarm().as_str_name())
}
