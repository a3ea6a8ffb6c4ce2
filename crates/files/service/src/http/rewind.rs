//! Plans one page of a rewind, and applies it.

use futures_util::future::join_all;
use quorate_contracts::Feature;
use quorate_files::webhdfs::Response;
use quorate_namespace::objects::{ObjectAnswer, RewindStep};
use quorate_namespace::{Answer, Change, Edit, Query};
use quorate_runtime::os::unix_ms;

use super::api::{Api, HandlerResult};

/// A page that fails halfway can be repeated, because the next plan leaves out what is done.
pub(super) async fn rewind(api: &Api, plan: Query, is_dry_run: bool) -> HandlerResult<Response> {
    if !api.reaches(Feature::Versions).await {
        return Err(Response::refused(
            "a rewind needs all members to run this release; finish the upgrade",
        ));
    }
    let Answer::Object(ObjectAnswer::Rewind { steps, next }) = api.query(plan.clone()).await??
    else {
        unreachable!("the query asks for the plan of a rewind")
    };
    let edit = |step: &RewindStep| Edit {
        id: None,
        unix_ms: unix_ms().cast_signed(),
        caller: plan.caller.clone(),
        path: plan.path.clone(),
        change: Change::Object(step.change().into()),
    };
    for outcome in
        join_all(steps.iter().filter(|_| !is_dry_run).map(|step| api.edit(edit(step)))).await
    {
        outcome??;
    }
    Ok(Response::rewound(&steps, next.as_ref()))
}
