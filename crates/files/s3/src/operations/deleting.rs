//! Deletes objects and versions.

use futures_util::future::join_all;
use quorate_namespace::Done;
use quorate_namespace::objects::{Condition, ObjectChange, Terms, VersionId};

use crate::access::Action;
use crate::call::{Call, LARGE_BODY_BYTES};
use crate::conditions::{self, etags, modified_at};
use crate::error::{Result, ensure};
use crate::host::Exchange;
use crate::lookup::{DELETE_MARKER, VERSION_ID, parse_version};
use crate::response::{Response, WithHeaders, document, empty};
use crate::xml::Child::{Groups, Text};
use crate::xml::{Element, Xml};

const KEYS_MAX: usize = 1_000;
/// How many deletions of one request are proposed together.
const BATCH_KEYS: usize = 250;

struct Deletion {
    key: String,
    /// The version's id as it was sent. An invalid one fails only its own deletion.
    version: Option<String>,
    conditions: Vec<Condition>,
}

impl Deletion {
    fn parse(object: &Element) -> Result<Self> {
        object.only(&["Key", "VersionId", "ETag", "Size", "LastModifiedTime"].map(Text))?;
        let conditions = [
            object.text("ETag").map(|it| Condition::Matches(etags(it))),
            object.number("Size")?.map(Condition::Length),
            object.text("LastModifiedTime").map(modified_at).transpose()?,
        ];
        Ok(Self {
            key: object.required("Key")?.into(),
            version: object.text("VersionId").filter(|it| !it.is_empty()).map(Into::into),
            conditions: conditions.into_iter().flatten().collect(),
        })
    }

    fn write_result(&self, xml: &mut Xml, result: &Result<Done>) {
        xml.element(if result.is_err() { "Error" } else { "Deleted" }, |xml| {
            xml.leaf("Key", &self.key);
            xml.optional("VersionId", self.version.as_ref());
            match result {
                Ok(Done::Version { id, is_marker: true }) => {
                    xml.leaf("DeleteMarker", true);
                    xml.leaf("DeleteMarkerVersionId", id);
                }
                Ok(_) => {}
                Err(error) => {
                    xml.leaf("Code", format_args!("{:?}", error.code));
                    xml.leaf("Message", &error.message);
                }
            }
        });
    }
}

/// Returns the deletions, and whether only failures are reported.
fn parse(body: &[u8]) -> Result<(Vec<Deletion>, bool)> {
    let root = Element::parse(body, "Delete")?;
    root.only(&[Groups("Object"), Text("Quiet")])?;
    ensure!(
        (1..=KEYS_MAX).contains(&root.all("Object").count()),
        MalformedXML,
        "A request deletes 1 to {KEYS_MAX} keys"
    );
    Ok((
        root.all("Object").map(Deletion::parse).collect::<Result<_>>()?,
        root.text("Quiet") == Some("true"),
    ))
}

impl<E: Exchange> Call<'_, E> {
    async fn delete(
        &self,
        key: String,
        version: Option<VersionId>,
        conditions: Vec<Condition>,
    ) -> Result<Done> {
        let terms =
            if version.is_some() { self.terms_for_locked(version)? } else { Terms::default() };
        self.apply(ObjectChange::Remove { key, conditions }, terms).await
    }

    pub(super) async fn delete_object(&self) -> Result<Response> {
        match self.delete(self.key(), self.version, conditions::of_write(&self.request)?).await? {
            Done::Version { id, is_marker } => Ok(empty(204)
                .with(VERSION_ID, id)
                .with_some(DELETE_MARKER, is_marker.then_some(true))),
            _ => Ok(empty(204).with_some(VERSION_ID, self.version)),
        }
    }

    async fn delete_one_of_many(&self, deletion: &Deletion) -> Result<Done> {
        let version =
            self.rules.get().version(deletion.version.as_deref().map(parse_version).transpose()?);
        let question = self.question(Action::DeleteObject).on(&deletion.key, version);
        self.permit(&self.rules, question).await?;
        if version.is_some() {
            self.permit_bypass(&self.rules, question).await?;
        }
        self.delete(deletion.key.clone(), version, deletion.conditions.clone()).await
    }

    pub(super) async fn delete_objects(&mut self) -> Result<Response> {
        self.bucket().await?;
        let (deletions, is_quiet) = parse(&self.body(LARGE_BODY_BYTES).await?)?;
        let mut results = Vec::new();
        for batch in deletions.chunks(BATCH_KEYS) {
            results.extend(join_all(batch.iter().map(|it| self.delete_one_of_many(it))).await);
        }
        for (Deletion { key, .. }, result) in deletions.iter().zip(&results) {
            let step = self.step(result.as_ref().err());
            self.exchange.note_part(crate::Step { operation: "DeleteObjects.Key", key, ..step });
        }
        let reported =
            deletions.iter().zip(&results).filter(|(_, result)| !is_quiet || result.is_err());
        Ok(document("DeleteResult", |xml| {
            reported.for_each(|(it, result)| it.write_result(xml, result))
        }))
    }
}
