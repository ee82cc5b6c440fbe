/*
 * Kills one process at a chosen step. Its steps are the moments before it sends a packet, before it syncs a file, and after that.
 * Preloaded into it, this counts them while the file $NEMESIS_KILL holds a number above 0, and kills it at the step of that number.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>

static void step(void) {
    static atomic_long taken;
    int error = errno;
    const char *path = getenv("NEMESIS_KILL");
    FILE *file = path ? fopen(path, "re") : NULL;
    long last = 0;
    if (file) {
        if (fscanf(file, "%ld", &last) != 1) last = 0;
        fclose(file);
    }
    if (last > 0 && ++taken >= last) raise(SIGKILL);
    errno = error;
}

ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
    step();
    return ((ssize_t (*)(int, const struct msghdr *, int))dlsym(RTLD_NEXT, "sendmsg"))(fd, message, flags);
}

int fdatasync(int fd) {
    step();
    int result = ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(fd);
    step();
    return result;
}
