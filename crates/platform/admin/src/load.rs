//! Passes the steps of imports and restores to a service's group. They bypass all access control
//! lists, so a port serves them only if it serves backups.

use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, State};
use quorate_contracts::load::{Action, ITEMS_MAX, Step, Verdict};
use quorate_contracts::{WireFormat, WireReader};
use quorate_runtime::catalog::Backup;

use crate::{AdminHandle, ApiError, AuditDetail, read_body};

/// A batch is much smaller, but its last item can be as large as a request.
const BODY_BYTES_MAX: usize = 32 << 20;

pub(super) async fn take_step(
    State(admin): State<AdminHandle>,
    Path(name): Path<String>,
    body: Body,
) -> Result<(Option<Extension<AuditDetail>>, Vec<u8>), ApiError> {
    let service = admin.catalog.services().find(|service| service.name == name);
    let Some(Backup::Group(group, _)) = service.map(|service| service.backup) else {
        return Err(ApiError::not_found("no service of this name takes loads"));
    };
    let body = read_body(body, BODY_BYTES_MAX).await;
    let body = body.map_err(|_| ApiError::invalid("the body is incomplete, or too large"))?;
    let step: Step = WireReader::new(&body).get().map_err(ApiError::invalid)?;
    let count = step.action.items().len();
    if count > ITEMS_MAX {
        return Err(ApiError::invalid(format!("a step has at most {ITEMS_MAX} items")));
    }
    let is_begin = matches!(step.action, Action::Begin { .. });
    let is_clear = step.action == Action::Clear;
    let reply = admin.query(group, step).await?;
    let reply = reply.ok_or_else(|| ApiError::unavailable(format!("{name} has not answered")))?;
    let root = &reply.state.root;
    let detail = match &reply.verdict {
        Verdict::Applied if is_begin => format!("begin {root:?}"),
        Verdict::Applied if is_clear && reply.state.fence().is_none() => format!("abort {root:?}"),
        Verdict::Complete => format!("end {root:?}"),
        Verdict::Merged(merged) if merged.written > 0 => format!("restore {}", merged.written),
        _ => String::new(),
    };
    Ok((AuditDetail::of(detail), reply.encoded()))
}
