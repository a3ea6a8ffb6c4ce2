//! Installs a seccomp filter, and exchanges its notifications with the kernel (`seccomp_unotify(2)`).

#![expect(unsafe_code, reason = "no crate wraps notifications without the C library libseccomp")]

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

use libc::{
    BPF_ABS, BPF_ALU, BPF_AND, BPF_JEQ, BPF_JGE, BPF_JMP, BPF_LD, BPF_RET, BPF_W, c_long,
    sock_filter,
};
use rustix::io::Errno;

use super::calls::Rule;

/// The kernel's `AUDIT_ARCH_` value for this build.
const ARCHITECTURE: Option<u32> = match () {
    () if cfg!(target_arch = "x86_64") => Some(0xc000_003e),
    () if cfg!(all(target_arch = "aarch64", target_endian = "little")) => Some(0xc000_00b7),
    () if cfg!(target_arch = "riscv64") => Some(0xc000_00f3),
    () => None,
};
/// The calls of x86-64's x32 interface have numbers from here on.
const X32: u32 = 1 << 30;

/// Offsets in `struct seccomp_data`.
const NUMBER_AT: u32 = 0;
const ARCHITECTURE_AT: u32 = 4;
const ARGUMENTS_AT: u32 = 16;

/// A system call that waits for a decision.
pub(super) type Notification = libc::seccomp_notif;

/// Receives the calls with the rule [`Rule::Ask`].
pub(super) struct Listener(OwnedFd);

/// Filters the calling thread, and all threads and processes that it starts.
pub(super) fn install(rules: &[(c_long, Rule)]) -> io::Result<Listener> {
    let architecture =
        ARCHITECTURE.ok_or_else(|| io::Error::other("there is no filter for this processor"))?;
    let mut program = compile(architecture, rules);
    let program = libc::sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    // Without `SPEC_ALLOW`, kernels before 5.16 turn on mitigations that slow the task down.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    // SAFETY: the kernel copies the program, which outlives the call.
    let descriptor = unsafe {
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program)
    };
    if descriptor < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, and nothing else owns it.
    Ok(Listener(unsafe { OwnedFd::from_raw_fd(descriptor as i32) }))
}

fn compile(architecture: u32, rules: &[(c_long, Rule)]) -> Vec<sock_filter> {
    let instruction = |code: u32, k, jt, jf| sock_filter { code: code as u16, jt, jf, k };
    let load = |offset| instruction(BPF_LD | BPF_W | BPF_ABS, offset, 0, 0);
    let skip_unless = |value, count| instruction(BPF_JMP | BPF_JEQ, value, 0, count);
    let answer = |action| instruction(BPF_RET, action, 0, 0);
    let fail = |error: Errno| answer(libc::SECCOMP_RET_ERRNO | error.raw_os_error() as u32);
    // A 32-bit program has other numbers for its calls, so none of them may run.
    let mut program = vec![
        load(ARCHITECTURE_AT),
        skip_unless(architecture, 2),
        load(NUMBER_AT),
        instruction(BPF_JMP | BPF_JGE, X32, 0, 1),
        fail(Errno::NOSYS),
    ];
    for &(call, rule) in rules {
        let body = match rule {
            Rule::Ask(target) => match target.own_if_zero() {
                Some(argument) => vec![
                    load(ARGUMENTS_AT + 8 * argument),
                    skip_unless(0, 1),
                    answer(libc::SECCOMP_RET_ALLOW),
                    answer(libc::SECCOMP_RET_USER_NOTIF),
                ],
                None => vec![answer(libc::SECCOMP_RET_USER_NOTIF)],
            },
            Rule::Absent => vec![fail(Errno::NOSYS)],
            Rule::RefuseIf { argument, mask, value } => vec![
                load(ARGUMENTS_AT + 8 * argument),
                instruction(BPF_ALU | BPF_AND, mask, 0, 0),
                skip_unless(value, 1),
                fail(Errno::ACCESS),
                load(NUMBER_AT),
            ],
        };
        program.push(skip_unless(call as u32, body.len() as u8));
        program.extend(body);
    }
    program.push(answer(libc::SECCOMP_RET_ALLOW));
    program
}

impl Listener {
    /// Waits for the next call.
    pub(super) fn receive(&self) -> io::Result<Notification> {
        loop {
            let data = libc::seccomp_data { nr: 0, arch: 0, instruction_pointer: 0, args: [0; 6] };
            let mut call = Notification { id: 0, pid: 0, flags: 0, data };
            // SAFETY: the request writes one `seccomp_notif`.
            if unsafe {
                libc::ioctl(self.0.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call)
            } == 0
            {
                return Ok(call);
            }
            // "Not found" means that a signal has interrupted the caller.
            let error = io::Error::last_os_error();
            if !matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::NotFound) {
                return Err(error);
            }
        }
    }

    /// Lets a call run, or makes it fail. The caller may have died, which needs no handling.
    pub(super) fn answer(&self, call: &Notification, verdict: Result<(), Errno>) {
        let (error, flags) = match verdict {
            Ok(()) => (0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32),
            Err(error) => (-error.raw_os_error(), 0),
        };
        let mut reply = libc::seccomp_notif_resp { id: call.id, val: 0, error, flags };
        // SAFETY: the request reads one `seccomp_notif_resp`.
        unsafe { libc::ioctl(self.0.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut reply) };
    }
}
