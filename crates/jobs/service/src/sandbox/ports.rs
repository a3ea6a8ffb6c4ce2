//! Keeps tasks away from admin ports that trust the node's Unix user, which is also the tasks' user.
//!
//! Landlock can only allow ports, so closing one takes a rule for each of the others. The node
//! builds those rules once, and its tasks inherit their descriptor. The kernel still copies them for
//! each task, which takes tens of milliseconds. So a task that needs only one port gets only that one.

#![expect(unsafe_code, reason = "the crate `landlock` cannot apply an inherited ruleset")]

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

use landlock::{
    AccessNet, CompatLevel, Compatible, NetPort, Ruleset, RulesetAttr, RulesetCreated,
    RulesetCreatedAttr, RulesetError,
};
use rustix::io::{FdFlags, fcntl_setfd};

/// The description of the gap in the sandbox if the kernel cannot restrict ports.
pub(super) const GAP: &str = "tasks can use the admin port like the node's own user: \
    closing it needs Landlock of Linux 6.7 or later; set `[admin_access]`";

fn empty_ruleset() -> Result<RulesetCreated, RulesetError> {
    let ruleset = Ruleset::default().set_compatibility(CompatLevel::HardRequirement);
    ruleset.handle_access(AccessNet::ConnectTcp)?.create()
}

/// Whether this kernel can keep tasks away from a port.
pub fn can_close_ports() -> bool {
    empty_ruleset().is_ok()
}

/// The rules that close some TCP ports, on all hosts.
#[derive(Default)]
pub(crate) struct ClosedPorts {
    ports: BTreeSet<u16>,
    rules: Option<OwnedFd>,
}

impl ClosedPorts {
    /// Calls `spawn` while a child would inherit the rules that close these ports, and gives it their
    /// descriptor. There is none if no port must be closed, or if the kernel cannot do it.
    /// With `only`, all ports but that one are closed too.
    pub(crate) fn pass<T>(
        &mut self,
        ports: BTreeSet<u16>,
        only: Option<u16>,
        spawn: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<(T, Option<RawFd>)> {
        if ports.is_empty() {
            return spawn_with(None, spawn);
        }
        let allow = |range: RangeInclusive<u16>| {
            build(range.filter(|port| !ports.contains(port))).map_err(io::Error::other)
        };
        if let Some(port) = only {
            return spawn_with(allow(port..=port)?.as_ref(), spawn);
        }
        if ports != self.ports {
            self.rules = allow(1..=u16::MAX)?;
            self.ports = ports;
        }
        spawn_with(self.rules.as_ref(), spawn)
    }
}

fn spawn_with<T>(
    rules: Option<&OwnedFd>,
    spawn: impl FnOnce() -> io::Result<T>,
) -> io::Result<(T, Option<RawFd>)> {
    let Some(rules) = rules else { return Ok((spawn()?, None)) };
    fcntl_setfd(rules, FdFlags::empty())?;
    let child = spawn();
    fcntl_setfd(rules, FdFlags::CLOEXEC)?;
    Ok((child?, Some(rules.as_raw_fd())))
}

fn build(open: impl Iterator<Item = u16>) -> Result<Option<OwnedFd>, RulesetError> {
    let ruleset = match empty_ruleset() {
        Err(RulesetError::HandleAccesses(_)) => return Ok(None),
        ruleset => ruleset?,
    };
    let rules = open.map(|port| Ok::<_, RulesetError>(NetPort::new(port, AccessNet::ConnectTcp)));
    Ok(ruleset.add_rules(rules)?.into())
}

/// Applies the inherited rules to this process, and closes their descriptor, through which the job
/// could add rules for later tasks.
pub(super) fn close(inherited: RawFd) -> io::Result<()> {
    // SAFETY: the node has passed this descriptor, and nothing else in this process knows it.
    let rules = unsafe { OwnedFd::from_raw_fd(inherited) };
    // SAFETY: the call takes only numbers.
    let result = unsafe { libc::syscall(libc::SYS_landlock_restrict_self, rules.as_raw_fd(), 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
