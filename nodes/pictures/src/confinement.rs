//! Drops a process's privileges before it parses a picture. It must have one thread.
//!
//! Kernels differ, and only root can become another user. So each sandbox is tried, and one that protects the state
//! directory must succeed.

use std::collections::BTreeMap;
use std::path::Path;

use landlock::{ABI, Access, AccessFs, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetStatus, path_beneath_rules};
use rustix::process::{Gid, Resource, Rlimit, Uid, getrlimit, setrlimit};
use rustix::thread::{CapabilitySet, CapabilitySets};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
};

use crate::Result;

/// Bytes of address space, with the program's code and the stacks of its threads.
const MEMORY_LEN_MAX: u64 = 1 << 30;
const CPU_S_MAX: u64 = 30;
/// The system calls for memory, threads, and the pipes that are open.
const COMPUTING: &[libc::c_long] = &[
    libc::SYS_read,
    libc::SYS_write,
    libc::SYS_writev,
    libc::SYS_brk,
    libc::SYS_mmap,
    libc::SYS_mremap,
    libc::SYS_munmap,
    libc::SYS_mprotect,
    libc::SYS_madvise,
    libc::SYS_futex,
    libc::SYS_sched_yield,
    libc::SYS_sched_getaffinity,
    libc::SYS_set_robust_list,
    libc::SYS_rseq,
    libc::SYS_gettid,
    libc::SYS_getrandom,
    libc::SYS_clock_gettime,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_sigaltstack,
    libc::SYS_exit,
    libc::SYS_exit_group,
];
/// Those that a program needs besides, to load its libraries and fonts.
const LOADING: &[libc::c_long] = &[
    libc::SYS_execve,
    libc::SYS_openat,
    libc::SYS_close,
    libc::SYS_dup3,
    libc::SYS_fcntl,
    libc::SYS_lseek,
    libc::SYS_pread64,
    libc::SYS_readv,
    libc::SYS_fstat,
    libc::SYS_newfstatat,
    libc::SYS_statx,
    libc::SYS_fstatfs,
    libc::SYS_faccessat,
    libc::SYS_readlinkat,
    libc::SYS_getdents64,
    libc::SYS_getcwd,
    libc::SYS_getpid,
    libc::SYS_uname,
    libc::SYS_sysinfo,
    libc::SYS_set_tid_address,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_arch_prctl,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_access,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_dup2,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_readlink,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_stat,
];
/// All that a converter may read.
const SYSTEM: &[&str] =
    &["/usr", "/lib", "/lib64", "/nix/store", "/etc/ld.so.cache", "/etc/fonts", "/var/cache/fontconfig"];

/// Afterwards the process can only compute, and use its pipes.
pub fn of_decoder(user: Option<u32>) -> Result<()> {
    limit_resources()?;
    fence_decoder(user)
}

/// Afterwards it can also run this program, and read the system's libraries and fonts.
pub fn of_converter(user: Option<u32>, program: &Path) -> Result<()> {
    limit_resources()?;
    fence_converter(user, program)
}

fn fence_decoder(user: Option<u32>) -> Result<()> {
    let is_nobody = give_up_rights(user)?;
    require(allow_calls(COMPUTING).is_ok() || is_nobody)
}

fn fence_converter(user: Option<u32>, program: &Path) -> Result<()> {
    let is_nobody = give_up_rights(user)?;
    let has_no_files = allow_files(program).is_ok();
    let has_no_calls = allow_calls(&[COMPUTING, LOADING].concat()).is_ok();
    require((has_no_files && has_no_calls) || is_nobody)
}

fn require(is_confined: bool) -> Result<()> {
    if !is_confined {
        return Err(t!("this kernel cannot sandbox the image decoder unless the daemon runs as root").into());
    }
    Ok(())
}

/// No file can grow after this, so no pixel reaches a disk.
fn limit_resources() -> Result<()> {
    for (resource, most) in [(Resource::As, MEMORY_LEN_MAX), (Resource::Cpu, CPU_S_MAX), (Resource::Fsize, 0)] {
        let most = Some(getrlimit(resource).maximum.map_or(most, |hard| hard.min(most)));
        setrlimit(resource, Rlimit { current: most, maximum: most })?;
    }
    // If memory runs out, this process ends and not the daemon. Without the file, the limit has to do.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    Ok(())
}

/// Returns whether it has become that user. A hardened service may not.
fn give_up_rights(user: Option<u32>) -> Result<bool> {
    use rustix::thread::{set_capabilities, set_no_new_privs, set_thread_gid, set_thread_groups, set_thread_uid};

    set_no_new_privs(true)?;
    let change = |id| {
        set_thread_groups(&[])?;
        set_thread_gid(Gid::from_raw(id))?;
        set_thread_uid(Uid::from_raw(id))
    };
    let is_nobody = user.is_some_and(|id| change(id).is_ok());
    let none = CapabilitySet::empty();
    set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?;
    Ok(is_nobody)
}

fn allow_files(program: &Path) -> Result<()> {
    let readable = path_beneath_rules(SYSTEM.iter().map(Path::new).chain([program]), AccessFs::from_read(ABI::V3));
    let rules = Ruleset::default().handle_access(AccessFs::from_all(ABI::V3))?.create()?.add_rules(readable)?;
    require(rules.restrict_self()?.ruleset != RulesetStatus::NotEnforced)
}

/// All other calls fail as if the kernel lacked them. `clone` makes only threads.
fn allow_calls(calls: &[libc::c_long]) -> Result<()> {
    let thread = libc::CLONE_THREAD as u64;
    let is_thread = SeccompCondition::new(0, SeccompCmpArgLen::Qword, SeccompCmpOp::MaskedEq(thread), thread)?;
    let mut rules: BTreeMap<_, _> = calls.iter().map(|call| (*call, Vec::new())).collect();
    rules.insert(libc::SYS_clone, vec![SeccompRule::new(vec![is_thread])?]);
    let refusal = SeccompAction::Errno(libc::ENOSYS as u32);
    let filter = SeccompFilter::new(rules, refusal, SeccompAction::Allow, std::env::consts::ARCH.try_into()?)?;
    Ok(seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::net::UnixDatagram;

    use super::*;

    /// The fences hold for one thread, so the test keeps its rights.
    #[test]
    fn a_confined_thread_opens_no_file_of_its_user_and_no_socket_or_does_not_begin() {
        let home = tempfile::tempdir().unwrap();
        let key = &home.path().join("key");
        fs::write(key, "secret").unwrap();
        let abilities = |fence: fn() -> Result<()>| {
            let tries = || {
                [
                    File::open(key).is_ok(),
                    File::create(key.with_extension("new")).is_ok(),
                    UnixDatagram::unbound().is_ok(),
                ]
            };
            std::thread::scope(|scope| scope.spawn(|| fence().ok().map(|()| tries())).join().unwrap())
        };
        assert_eq!(abilities(|| Ok(())), Some([true; 3]));
        assert_eq!(abilities(|| fence_decoder(None)), Some([false; 3]));
        let has_landlock = abilities(|| allow_files("/bin/sh".as_ref())).is_some();
        assert_eq!(abilities(|| fence_converter(None, "/bin/sh".as_ref())), has_landlock.then_some([false; 3]));
    }
}
