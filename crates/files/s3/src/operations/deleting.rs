//! Deletes objects.

use futures_util::future::join_all;
use quorate_namespace::objects::{Condition, ObjectChange};

use crate::call::{Call, LARGE_BODY_BYTES};
use crate::conditions::{self, etags, modified_at};
use crate::error::{Error, Result, ensure};
use crate::host::Exchange;
use crate::response::{Response, document, empty};
use crate::xml::Child::{Groups, Text};
use crate::xml::{Element, Xml};

const KEYS_MAX: usize = 1_000;
/// How many deletions of one request are proposed together.
const BATCH_KEYS: usize = 250;

fn deletion(object: &Element) -> Result<ObjectChange> {
    object.only(&["Key", "VersionId", "ETag", "Size", "LastModifiedTime"].map(Text))?;
    ensure!(
        matches!(object.text("VersionId"), None | Some("null" | "")),
        NotImplemented,
        "VersionId can only be null"
    );
    let conditions = [
        object.text("ETag").map(|it| Condition::Matches(etags(it))),
        object.number("Size")?.map(Condition::Length),
        object.text("LastModifiedTime").map(modified_at).transpose()?,
    ];
    Ok(ObjectChange::Delete {
        key: object.required("Key")?.into(),
        conditions: conditions.into_iter().flatten().collect(),
    })
}

/// Returns the deletions, and whether only failures are reported.
fn parse(body: &[u8]) -> Result<(Vec<ObjectChange>, bool)> {
    let root = Element::parse(body, "Delete")?;
    root.only(&[Groups("Object"), Text("Quiet")])?;
    ensure!(
        (1..=KEYS_MAX).contains(&root.all("Object").count()),
        MalformedXML,
        "A request deletes 1 to {KEYS_MAX} keys"
    );
    Ok((
        root.all("Object").map(deletion).collect::<Result<_>>()?,
        root.text("Quiet") == Some("true"),
    ))
}

fn write_result(xml: &mut Xml, key: &str, error: Option<&Error>) {
    xml.element(if error.is_some() { "Error" } else { "Deleted" }, |xml| {
        xml.leaf("Key", key);
        xml.optional("Code", error.map(|it| format!("{:?}", it.code)));
        xml.optional("Message", error.map(|it| &it.message));
    });
}

impl<E: Exchange> Call<'_, E> {
    pub(super) async fn delete_object(&self) -> Result<Response> {
        let conditions = conditions::of_write(&self.request)?;
        self.change(ObjectChange::Delete { key: self.key(), conditions }).await.map(|()| empty(204))
    }

    pub(super) async fn delete_objects(&mut self) -> Result<Response> {
        self.bucket().await?;
        let ((deletions, is_quiet), mut results) =
            (parse(&self.body(LARGE_BODY_BYTES).await?)?, Vec::new());
        for batch in deletions.chunks(BATCH_KEYS) {
            results.extend(join_all(batch.iter().map(|it| self.change(it.clone()))).await);
        }
        let reported =
            deletions.iter().zip(&results).filter(|(_, result)| !is_quiet || result.is_err());
        Ok(document("DeleteResult", |xml| {
            reported.for_each(|(it, result)| write_result(xml, it.key(), result.as_ref().err()))
        }))
    }
}
