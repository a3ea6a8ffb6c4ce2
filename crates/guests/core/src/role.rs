//! The role that a guest's replica reports. It is sent by name, to the node and in the status.

use quorate_contracts::{Encoding, Malformed, WireFormat, WireReader, WireWriter};
use serde::{Deserialize, Serialize};

use crate::Leb128;

/// The role of a guest's replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplicaRole {
    /// It has not compiled the module yet.
    Compiling,
    /// It has compiled the module, but does not run the guest.
    Spare,
    /// It restores the guest's state from disk.
    Recovering,
    /// It follows the primary, but is not in the view yet.
    Joining,
    /// It follows the primary, and can take over.
    Backup,
    /// It runs the guest for the clients.
    Primary,
    /// No process has reported a role, or this build does not know that role.
    #[default]
    #[serde(rename = "", other)]
    Unknown,
}

impl ReplicaRole {
    const KNOWN: [Self; 6] = [
        Self::Compiling,
        Self::Spare,
        Self::Recovering,
        Self::Joining,
        Self::Backup,
        Self::Primary,
    ];

    /// Whether the replica is the primary or follows it.
    pub fn is_replicating(self) -> bool {
        matches!(self, Self::Primary | Self::Backup | Self::Joining)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Compiling => "compiling",
            Self::Spare => "spare",
            Self::Recovering => "recovering",
            Self::Joining => "joining",
            Self::Backup => "backup",
            Self::Primary => "primary",
            Self::Unknown => "",
        }
    }
}

impl WireFormat<Leb128> for ReplicaRole {
    fn encode(&self, out: &mut WireWriter) {
        Leb128::write_bytes(self.name().as_bytes(), out);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let name = Leb128::read_text(input)?;
        Ok(Self::KNOWN.into_iter().find(|role| role.name() == name).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use serde::de::value::{Error, StrDeserializer};

    use super::*;

    #[test]
    fn a_role_is_sent_as_its_name() {
        let as_text = |name: &str| <String as WireFormat<Leb128>>::encoded(&name.to_owned());
        for name in ["compiling", "spare", "recovering", "joining", "backup", "primary", ""] {
            let role = ReplicaRole::deserialize(StrDeserializer::<Error>::new(name)).unwrap();
            assert_eq!(role.encoded(), as_text(name));
            assert_eq!(ReplicaRole::from_slice(&as_text(name)), Ok(role));
        }
        assert_eq!(ReplicaRole::from_slice(&as_text("witness")), Ok(ReplicaRole::Unknown));
    }
}
