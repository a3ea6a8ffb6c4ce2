//! Holds the cluster's level during an upgrade, and finishes the upgrade.
//!
//! A build without a controller cannot store the hold. But the level does not rise before the last
//! member has the new build, so the first one that has it is asked.

use quorate_cli::admin::Address;
use quorate_cli::data_dir::{as_owner_of, unwritable};
use quorate_cli::failure::{Failure, Kind, print_result};
use quorate_cli::target::Target;
use quorate_contracts::{Feature, NodeId};
use quorate_management::api;
use quorate_management::level::HOLD_FILE;
use quorate_management::roles::Level;
use quorate_runtime::disk::write_atomically;
use quorate_server::{DataDir, NewNode};

use super::{Survey, request};

const WHAT: &str = "hold the level";

/// The admin port of a member that has a controller.
fn controller(survey: &Survey) -> Option<Address> {
    let members =
        survey.cluster.nodes.iter().filter(|node| Feature::Controller.is_on(node.build_level));
    members.filter_map(|node| survey.admin_of(node.id)).next()
}

/// Holds the level. Returns false if no member can do that yet.
pub(super) fn set(survey: &Survey) -> Result<bool, Failure> {
    let Some(admin) = controller(survey) else { return Ok(false) };
    let Level { level, .. } = request(&admin, api::HOLD_LEVEL, WHAT)?;
    print_result(&format!("level {level} is held until `quorate upgrade --finish`"));
    Ok(true)
}

/// The only member raises the level as soon as it has the new build, so it gets the hold as a file.
pub(super) fn before_restart(survey: &Survey, id: NodeId) -> Result<(), Failure> {
    let is_last = |node: &quorate_server::NodeStatus| {
        node.id == id || Feature::Controller.is_on(node.build_level)
    };
    if !survey.cluster.members.contains_key(&id) || !survey.cluster.nodes.iter().all(is_last) {
        return Ok(());
    }
    let folder = Target::in_use()?.and_then(|target| target.folder.as_ref()?.canonicalize().ok());
    let data_dir = folder.map(|folder| folder.with_file_name(NewNode::DATA));
    let cluster = survey.nodes().next().map(|node| node.cluster.clone());
    let is_its_own = |data_dir: &std::path::PathBuf| {
        let identity = DataDir::identity_of(data_dir);
        identity.is_ok_and(|it| it.node == id && Some(format!("{:x}", it.cluster.0)) == cluster)
    };
    let Some(data_dir) = data_dir.filter(is_its_own) else {
        let cause = format!("{id} would raise the level as soon as it has the new build");
        let help = format!(
            "run the command on its host; or create the file {HOLD_FILE} in its data directory, and leave out --hold"
        );
        return Err(Failure::new(Kind::Refused, WHAT, cause, help));
    };
    let file = data_dir.join(HOLD_FILE);
    as_owner_of(&data_dir, || {
        write_atomically(&file, b"").map_err(|error| unwritable(&file, error))
    })
}

/// The failure if all restarts are over, and still no member can hold the level.
pub(super) fn unsupported() -> Failure {
    let help = "install the new binary on a voter's host, and repeat the command";
    Failure::new(Kind::Refused, WHAT, "no member runs a build that can do that", help)
}

pub(super) fn finish(survey: &Survey) -> Result<(), Failure> {
    let admin = controller(survey).unwrap_or_else(|| survey.via.clone());
    let Level { level, .. } = request(&admin, api::FINISH_UPGRADE, "finish the upgrade")?;
    print_result(&format!("the upgrade is finished, and the cluster has level {level}"));
    Ok(())
}
