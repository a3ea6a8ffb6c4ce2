//! Creates the signatures that the manager requests, with the node's key or with the certificate authority's.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use quorate_controller::hosts::LIFETIME_S;
use quorate_controller::joining::Enrolled;
use quorate_manager::effects::{HostCredential, NewAuthority, NodeSubject, Rotation, Signature};
use quorate_roster::Records;
use quorate_runtime::cluster::users::{Secrets, host_user_name, new_user, read_users};

use super::{ManagerDriver, Parts};
use crate::authority::{Authority, Signer};
use crate::enrolment::host_folder;

impl ManagerDriver {
    pub(super) fn sign(self: &Rc<Self>, signature: Signature) {
        match signature {
            Signature::Statement(text, done) => {
                self.finish(done, async move |node| node.enrolment().0.sign(&text))
            }
            Signature::Node(records, NodeSubject { node, public_key, hosts }, done) => self
                .finish(done, async move |_| {
                    authority(&records)?.issue_node(node, &public_key, &hosts)
                }),
            Signature::User(records, name, lifetime, done) => {
                self.finish(done, async move |_| authority(&records)?.issue_user(&name, lifetime))
            }
            Signature::Host(records, done) => {
                self.finish(done, async move |node| node.issue_host_credential(&records))
            }
            Signature::Authority(records, step, done) => {
                self.finish(done, async move |_| next_authority(&records, step))
            }
        };
    }
}

impl Parts {
    fn issue_host_credential(&self, records: &Records) -> io::Result<HostCredential> {
        let name = host_user_name(self.client.own);
        let issued = authority(records)?.issue_user(&name, Duration::from_secs(LIFETIME_S))?;
        let (secrets, credential) = Secrets::generate(issued)?;
        let number = new_user(&name, credential.clone(), &read_users(records))?.number;
        let admins = Vec::from_iter(self.admin_addresses().into_iter().map(|(_, it)| it));
        Ok(HostCredential {
            credential,
            number,
            files: host_folder::files(&name, &admins, secrets),
        })
    }
}

fn authority(records: &Records) -> io::Result<Authority> {
    Authority::read(records).ok_or_else(|| io::Error::other("the node has no authority"))
}

fn next_authority(records: &Records, step: Rotation) -> io::Result<NewAuthority> {
    let old = authority(records)?;
    let mut revocations = Vec::new();
    let new = match step {
        Rotation::Begin(own) => {
            let own = own.map(|(chain, key)| Signer::import(&chain, &key)).transpose()?;
            let new = old.rotated(own)?;
            for (node, enrolled) in Enrolled::all(records) {
                new.check_names(&enrolled.applicant.hosts)
                    .map_err(|error| io::Error::other(format!("node {}: {error}", node.0)))?;
            }
            new
        }
        Rotation::Abandon => old.abandoned(records)?,
        Rotation::Retire if old.is_rotating() => {
            revocations = old.revoke_former(records);
            old.retired()
        }
        Rotation::Retire => return Err(io::Error::other("there is no former authority")),
    };
    let edits = [new.edits(records), revocations].concat();
    Ok(NewAuthority { edits, generation: new.trust.generation, fingerprint: new.fingerprint() })
}
