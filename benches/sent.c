/* Preloaded into a node, this counts the bytes of its packets in the file sent-PID, which Linux does not do for UDP. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

static atomic_llong *sent;
static ssize_t (*real)(int, const struct msghdr *, int);

__attribute__((constructor)) static void begin(void) {
    char name[32];
    snprintf(name, sizeof name, "sent-%d", getpid());
    int file = open(name, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (file < 0 || ftruncate(file, sizeof *sent)) abort();
    sent = mmap(NULL, sizeof *sent, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (sent == MAP_FAILED) abort();
    real = dlsym(RTLD_NEXT, "sendmsg");
}

ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
    ssize_t bytes = real(fd, message, flags);
    if (bytes > 0) *sent += bytes;
    return bytes;
}
