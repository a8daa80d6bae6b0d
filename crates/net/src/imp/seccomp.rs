//! Refuses system calls in tests, as security profiles of containers do.

#![expect(unsafe_code, reason = "prctl(2)")]

use std::io;
use std::thread;

/// Runs `test` on a thread in which a system call fails with `errno`.
pub(crate) fn with_refused<T: Send>(call: i64, errno: i32, test: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let refused = scope.spawn(|| {
            refuse(call, None, errno);
            test()
        });
        refused.join().expect("the test passes")
    })
}

/// From now on, a system call fails with `errno` in the current thread. If there is an `argument`, only calls
/// with this first argument fail.
pub(crate) fn refuse(call: i64, argument: Option<i32>, errno: i32) {
    let statement = |code, k| libc::sock_filter {
        code,
        jt: 0,
        jf: 0,
        k,
    };
    let load = |offset| statement((libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16, offset);
    let answer = |k| statement((libc::BPF_RET | libc::BPF_K) as u16, k);
    let unless = |k, skip| libc::sock_filter {
        code: (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16,
        jt: 0,
        jf: skip,
        k,
    };
    // The kernel describes a system call by a struct. The number of the call is at its start, and the first
    // argument 16 bytes later.
    let mut program = vec![load(0)];
    if let Some(argument) = argument {
        program.extend([unless(call as u32, 3), load(16), unless(argument as u32, 1)]);
    } else {
        program.push(unless(call as u32, 1));
    }
    program.push(answer(libc::SECCOMP_RET_ERRNO | errno as u32));
    program.push(answer(libc::SECCOMP_RET_ALLOW));
    let program = libc::sock_fprog {
        len: program.len() as u16,
        filter: program.as_mut_ptr(),
    };
    // SAFETY: the program is a valid one, and lives until it has been copied.
    let result = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
        libc::prctl(
            libc::PR_SET_SECCOMP,
            libc::SECCOMP_MODE_FILTER,
            &raw const program,
        )
    };
    assert_eq!(result, 0, "{}", io::Error::last_os_error());
}
