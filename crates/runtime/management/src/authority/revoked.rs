//! Revokes the certificates of nodes and of former CAs on the member port.

use quorate_contracts::NodeId;
use quorate_roster::{RecordEdit, Records, Section};
use quorate_runtime::members::revocation::{issuer_of, node_name};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::Trust;

/// The number of revocations to keep. The certificates of older ones have usually expired.
const KEPT: usize = 20_000;

/// The edits that revoke a node's certificates, and stop their renewal.
pub(crate) fn node(records: &Records, node: NodeId) -> Vec<RecordEdit> {
    let all = || records.list(Section::REVOKED);
    let oldest = all().min_by_key(|(_, it)| it.version).filter(|_| all().count() >= KEPT);
    let edits = [
        records.put(Section::REVOKED, &node_name(node), ""),
        records.delete(Section::NODES, &node.0.to_string()),
    ];
    edits.into_iter().chain(oldest.map(|(key, _)| records.delete(Section::REVOKED, key))).collect()
}

/// The edits that revoke all CAs of the member port but the newest.
pub(crate) fn former_authorities(records: &Records, trust: &Trust) -> Vec<RecordEdit> {
    let former = CertificateDer::pem_slice_iter(trust.members.as_bytes()).flatten().skip(1);
    former.filter_map(|ca| Some(records.put(Section::REVOKED, &issuer_of(&ca)?, ""))).collect()
}
