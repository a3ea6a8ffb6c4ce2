//! Dispatches and executes WebHDFS operations.

use std::rc::Rc;

use quorate_files::webhdfs::Operation;

use super::api::{Api, HandlerResult};
use super::content::{Reply, buffered, buffered_until_read};
use super::request_body::RequestBody;
use super::{download, reports, rewind, upload};

/// Executes a WebHDFS operation. Rare and long-running operations are boxed, so that the future for
/// a metadata request stays small.
pub(super) async fn execute(
    api: &Rc<Api>,
    operation: Operation,
    body: &mut RequestBody,
    user_agent: &[u8],
) -> HandlerResult<Reply> {
    api.data_path.shared.activity().requests += 1;
    if !matches!(operation, Operation::Respond(_)) {
        api.check_outage()?;
    }
    if let Operation::Upload(edit, _) = &operation {
        api.protect(edit.unix_ms).await.map_err(|error| api.refusal(error))?;
    }
    let response = match operation {
        Operation::Respond(response) => response,
        Operation::Query(query, form) => {
            let (answer, reserved) = api.query_reserving(query).await?;
            return Ok(buffered_until_read(form.reply(answer), user_agent, reserved, &body.client));
        }
        Operation::Edit(edit, form) => {
            Box::pin(super::s3::check_move(api, &edit)).await?;
            form.reply(api.edit(edit).await?)
        }
        Operation::Upload(edit, form) => {
            form.reply(Box::pin(upload::stream(api, edit, body)).await?)
        }
        Operation::Record(edit, form) => {
            form.reply(Box::pin(upload::record(api, edit, body)).await?)
        }
        Operation::List(query) => {
            return Box::pin(download::list(api, query, user_agent, &body.client)).await;
        }
        Operation::Open(query) => return Box::pin(download::open(api, query)).await,
        Operation::Checksum(query) => Box::pin(download::checksum(api, query)).await?,
        Operation::Locations(query, form) => Box::pin(reports::locations(api, query, form)).await?,
        Operation::Health => Box::pin(reports::health(api)).await?,
        Operation::Capacity => reports::capacity(api).await?,
        Operation::Fsck(query) => Box::pin(reports::fsck(api, query)).await?,
        Operation::CheckReplica(query, node) => {
            Box::pin(reports::check_replica(api, query, node)).await?
        }
        Operation::PlanRewind(query) => Box::pin(rewind::rewind(api, query, true)).await?,
        Operation::Rewind(query) => Box::pin(rewind::rewind(api, query, false)).await?,
        Operation::Drain { node, cancel } => reports::drain(api, node, cancel).await?,
    };
    Ok(buffered(response, user_agent))
}
