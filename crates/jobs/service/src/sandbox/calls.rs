//! The system calls that Landlock does not confine, and the rule for each.

use landlock::ABI;
use libc::c_long;

/// What a system call acts on. Numbers are positions among its arguments.
#[derive(Clone, Copy)]
pub(super) enum Target {
    /// The first argument is a path.
    Path,
    /// The same, but a symbolic link is not followed.
    Link,
    /// The first argument is a descriptor.
    Descriptor,
    /// The arguments start with a folder's descriptor and a path, and may include `AT_` flags.
    At { flags: Option<usize> },
    /// The first argument is a process, a thread or a negated process group.
    Signalled,
    /// The first argument is a process or a thread.
    Process,
    /// The second argument is a process group.
    Group,
    /// The first argument says what the second is. It is `process` for a process, the next number
    /// for a process group, and the one after that for a user.
    Selected { process: i32 },
}

impl Target {
    /// The position of the argument in which 0 means the calling process. Such a call is allowed without
    /// asking the supervisor.
    pub(super) fn own_if_zero(self) -> Option<u32> {
        match self {
            Self::Process => Some(0),
            Self::Group => Some(1),
            _ => None,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Rule {
    /// The supervisor decides.
    Ask(Target),
    /// The call seems not to exist, so programs fall back to an older one.
    Absent,
    /// The call is refused if the masked bits of an argument have this value.
    RefuseIf { argument: u32, mask: u32, value: u32 },
}

// Calls that were added after 2019 have the same number on all architectures.
const FCHMODAT2: c_long = 452;
const SETXATTRAT: c_long = 463;
const REMOVEXATTRAT: c_long = 466;
const FILE_SETATTR: c_long = 469;
/// The `ioctl` requests of `chattr`.
const SET_FLAGS: [u32; 2] = [0x4008_6602, 0x401c_5820];
const IOPRIO_WHO_PROCESS: i32 = 1;
/// The requests that choose the receiver of a descriptor's `SIGIO`: `F_SETOWN`, `F_SETOWN_EX`,
/// `FIOSETOWN` and `SIOCSPGRP`.
const SET_OWNER: [(c_long, u32); 4] = [
    (libc::SYS_fcntl, 8),
    (libc::SYS_fcntl, 15),
    (libc::SYS_ioctl, 0x8901),
    (libc::SYS_ioctl, 0x8902),
];

/// The rules that are needed beside a version of Landlock.
pub(super) fn rules(landlock: ABI) -> Vec<(c_long, Rule)> {
    let mut rules = metadata();
    rules.extend(scheduling());
    if landlock < ABI::V3 {
        rules.extend(truncation());
    }
    if landlock < ABI::V6 {
        rules.extend(signals());
    }
    rules
}

/// The calls that change the limits, the priority or the processors of any process of the same user.
fn scheduling() -> [(c_long, Rule); 8] {
    [
        (libc::SYS_prlimit64, Target::Process),
        (libc::SYS_sched_setaffinity, Target::Process),
        (libc::SYS_sched_setattr, Target::Process),
        (libc::SYS_sched_setparam, Target::Process),
        (libc::SYS_sched_setscheduler, Target::Process),
        (libc::SYS_setpriority, Target::Selected { process: libc::PRIO_PROCESS as i32 }),
        (libc::SYS_ioprio_set, Target::Selected { process: IOPRIO_WHO_PROCESS }),
        // A task must not join the node's process group, because calls that target its own group would then
        // reach the node.
        (libc::SYS_setpgid, Target::Group),
    ]
    .map(|(call, target)| (call, Rule::Ask(target)))
}

fn signals() -> Vec<(c_long, Rule)> {
    let calls = [
        libc::SYS_kill,
        libc::SYS_tkill,
        libc::SYS_tgkill,
        libc::SYS_rt_sigqueueinfo,
        libc::SYS_rt_tgsigqueueinfo,
    ];
    let mut rules = Vec::from(calls.map(|call| (call, Rule::Ask(Target::Signalled))));
    rules.push((libc::SYS_pidfd_send_signal, Rule::Absent));
    rules.extend(
        SET_OWNER
            .map(|(call, value)| (call, Rule::RefuseIf { argument: 1, mask: u32::MAX, value })),
    );
    rules
}

/// The ways to reach a TCP port that Landlock does not see: Multipath TCP, SMC and TCP Fast Open.
pub(super) fn other_connections() -> [(c_long, Rule); 6] {
    const AF_SMC: u32 = 43;
    const IPPROTO_SMC: u32 = 256;
    let socket =
        |argument, value| (libc::SYS_socket, Rule::RefuseIf { argument, mask: u32::MAX, value });
    let flag = libc::MSG_FASTOPEN as u32;
    let send = |call, argument| (call, Rule::RefuseIf { argument, mask: flag, value: flag });
    [
        socket(0, AF_SMC),
        socket(2, IPPROTO_SMC),
        socket(2, libc::IPPROTO_MPTCP as u32),
        send(libc::SYS_sendto, 3),
        send(libc::SYS_sendmsg, 2),
        send(libc::SYS_sendmmsg, 3),
    ]
}

fn metadata() -> Vec<(c_long, Rule)> {
    use Target::{At, Descriptor, Link, Path};
    let asked = [
        (libc::SYS_fchmod, Descriptor),
        (libc::SYS_fchmodat, At { flags: None }),
        (FCHMODAT2, At { flags: Some(3) }),
        (libc::SYS_fchown, Descriptor),
        (libc::SYS_fchownat, At { flags: Some(4) }),
        (libc::SYS_utimensat, At { flags: Some(3) }),
        (libc::SYS_setxattr, Path),
        (libc::SYS_lsetxattr, Link),
        (libc::SYS_fsetxattr, Descriptor),
        (SETXATTRAT, At { flags: Some(2) }),
        (libc::SYS_removexattr, Path),
        (libc::SYS_lremovexattr, Link),
        (libc::SYS_fremovexattr, Descriptor),
        (REMOVEXATTRAT, At { flags: Some(2) }),
        (FILE_SETATTR, At { flags: Some(4) }),
        #[cfg(target_arch = "x86_64")]
        (libc::SYS_chmod, Path),
        #[cfg(target_arch = "x86_64")]
        (libc::SYS_chown, Path),
        #[cfg(target_arch = "x86_64")]
        (libc::SYS_lchown, Link),
        #[cfg(target_arch = "x86_64")]
        (libc::SYS_utime, Path),
        #[cfg(target_arch = "x86_64")]
        (libc::SYS_utimes, Path),
        #[cfg(target_arch = "x86_64")]
        (libc::SYS_futimesat, At { flags: None }),
    ];
    let mut rules = Vec::from(asked.map(|(call, target)| (call, Rule::Ask(target))));
    rules.extend(
        SET_FLAGS
            .map(|value| (libc::SYS_ioctl, Rule::RefuseIf { argument: 1, mask: u32::MAX, value })),
    );
    // The operations of a ring bypass the filter.
    rules.push((libc::SYS_io_uring_setup, Rule::Absent));
    rules
}

fn truncation() -> Vec<(c_long, Rule)> {
    let mut rules =
        vec![(libc::SYS_truncate, Rule::Ask(Target::Path)), (libc::SYS_openat2, Rule::Absent)];
    let opens = [
        (libc::SYS_openat, 2),
        #[cfg(target_arch = "x86_64")]
        (libc::SYS_open, 1),
    ];
    // `O_TRUNC` also empties a file that is not opened for writing.
    let truncate = libc::O_TRUNC as u32;
    let mask = (libc::O_TRUNC | 3) as u32;
    for (call, argument) in opens {
        rules
            .extend([truncate, mask].map(|value| (call, Rule::RefuseIf { argument, mask, value })));
    }
    rules
}
