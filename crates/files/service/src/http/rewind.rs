//! Plans one page of a rewind, and applies it.

use futures_util::future::join_all;
use quorate_contracts::Feature;
use quorate_files::webhdfs::Response;
use quorate_namespace::objects::{LostVersions, ObjectAnswer, ObjectQuery, RewindStep};
use quorate_namespace::{Answer, Change, Edit, Query, QueryKind};
use quorate_runtime::os::unix_ms;

use super::api::{Api, HandlerResult};

/// A page that fails halfway can be repeated, because the next plan leaves out what is done.
pub(super) async fn rewind(api: &Api, plan: Query, is_dry_run: bool) -> HandlerResult<Response> {
    let is_exact =
        matches!(&plan.ask, QueryKind::Object(ask) if matches!(**ask, ObjectQuery::ExactRewind(_)));
    if is_exact && !api.reaches(Feature::SixthRelease).await {
        return Err(Response::refused(
            "until the upgrade is finished, the cluster does not record which versions are deleted for \
             good, so a key could get an older version or be hidden; --accept-lost-versions rewinds anyway",
        ));
    }
    let (steps, lost, next) = match api.query(plan.clone()).await?? {
        Answer::Object(ObjectAnswer::ExactRewind { steps, lost, next }) => (steps, lost, next),
        Answer::Object(ObjectAnswer::Rewind { steps, next }) => {
            (steps, LostVersions::default(), next)
        }
        _ => unreachable!("the query asks for the plan of a rewind"),
    };
    let edit = |step: &RewindStep| Edit {
        id: None,
        unix_ms: unix_ms().cast_signed(),
        caller: plan.caller.clone(),
        path: plan.path.clone(),
        change: Change::Object(step.change().into()),
    };
    if !is_dry_run {
        for outcome in join_all(steps.iter().map(|step| api.edit(edit(step)))).await {
            outcome??;
        }
    }
    Ok(Response::rewound(&steps, &lost, next.as_ref()))
}
