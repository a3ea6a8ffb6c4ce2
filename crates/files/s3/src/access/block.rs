//! A bucket's block on public access.

use bytes::Bytes;
use quorate_namespace::objects::{BLOCK_SETTING, Settings};

use crate::error::Result;
use crate::xml::Child::Text;
use crate::xml::{Element, Xml, malformed};

const ROOT: &str = "PublicAccessBlockConfiguration";
/// The names of the switches, in the order in which they are stored.
const NAMES: [&str; 4] =
    ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];

#[derive(Clone, Copy, Default)]
pub(crate) struct Block {
    /// Whether a request that sets a public ACL is refused.
    pub(crate) refuses_acls: bool,
    /// Whether ACLs allow nothing.
    pub(crate) ignores_acls: bool,
    /// Whether a request that sets a public policy is refused.
    pub(crate) refuses_policy: bool,
    /// Whether a public policy allows nothing.
    pub(crate) restricts_policy: bool,
}

impl Block {
    pub(crate) const SETTING: &str = BLOCK_SETTING;

    fn from_switches(
        [refuses_acls, ignores_acls, refuses_policy, restricts_policy]: [bool; 4],
    ) -> Self {
        Self { refuses_acls, ignores_acls, refuses_policy, restricts_policy }
    }

    fn switches(self) -> [bool; 4] {
        [self.refuses_acls, self.ignores_acls, self.refuses_policy, self.restricts_policy]
    }

    pub(crate) fn of(settings: &Settings) -> Option<Self> {
        let stored = settings.get(Self::SETTING)?;
        Some(Self::from_switches(std::array::from_fn(|at| stored.get(at) != Some(&0))))
    }

    pub(crate) fn to_setting(self) -> Bytes {
        self.switches().into_iter().map(u8::from).collect()
    }

    pub(crate) fn parse(document: &[u8]) -> Result<Self> {
        let root = Element::parse(document, ROOT)?;
        root.only(&NAMES.map(Text))?;
        let mut switches = [false; 4];
        for (switch, name) in switches.iter_mut().zip(NAMES) {
            let text = root.text(name).unwrap_or("false").trim().to_ascii_lowercase();
            *switch = text
                .parse()
                .map_err(|_| malformed(format_args!("{name} must be true or false")))?;
        }
        Ok(Self::from_switches(switches))
    }

    pub(crate) fn to_document(self) -> Vec<u8> {
        Xml::document(ROOT, |xml| {
            NAMES.iter().zip(self.switches()).for_each(|(name, is_on)| xml.leaf(name, is_on))
        })
    }
}
