// Preloaded by `run`. A read with RWF_NOWAIT that misses the page cache makes the kernel fetch the
// page, so the model of the cloud disk would find it cached and charge nothing. This traps such
// reads, and refuses those that would miss before the kernel sees them. Linux 6.5, x86-64.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

// The handler passes its own call by the high half of the offset, which x86-64 ignores.
enum { CACHESTAT = 451, PAGE = 4096, PASS = 0x70617373 };

static void on_read(int number, siginfo_t *info, void *context) {
    greg_t *r = ((ucontext_t *)context)->uc_mcontext.gregs;
    unsigned long at = r[REG_R10], bytes = ((struct iovec *)r[REG_RSI])->iov_len, found[5] = {0};
    int before = errno;
    syscall(CACHESTAT, r[REG_RDI], (unsigned long[]){at, bytes}, found, 0);
    int is_cached = found[0] >= (at + bytes + PAGE - 1) / PAGE - at / PAGE;
    long read = is_cached ? syscall(SYS_preadv2, r[REG_RDI], r[REG_RSI], r[REG_RDX], at, PASS, r[REG_R9]) : -1;
    r[REG_RAX] = read < 0 ? -EAGAIN : read;
    errno = before;
}

__attribute__((constructor)) static void trap_reads(void) {
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_preadv2, 0, 3),
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[4])),
        BPF_JUMP(BPF_JMP | BPF_JEQ, PASS, 1, 0),
        BPF_STMT(BPF_RET, SECCOMP_RET_TRAP),
        BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
    if (sigaction(SIGSYS, &(struct sigaction){.sa_sigaction = on_read, .sa_flags = SA_SIGINFO}, NULL) ||
        prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program))
        err(2, "cannot trap reads");
}
