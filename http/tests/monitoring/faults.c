/*
 * Preloaded into a node. While $STALL_FILE exists, the threads whose name begins with its content hang in their next write to a file.
 * While $CUT_FILE exists, datagrams to the UDP port that it names are lost.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

static int read_setting(const char *variable, char text[16]) {
    const char *path = getenv(variable);
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0) return 0;
    ssize_t length = read(fd, text, 15);
    close(fd);
    text[length > 0 ? length : 0] = 0;
    return length > 0;
}

static void stall(int fd) {
    struct stat file;
    if (fstat(fd, &file) || !S_ISREG(file.st_mode)) return;
    char wanted[16], own[16];
    while (read_setting("STALL_FILE", wanted) && !prctl(PR_GET_NAME, own) && !strncmp(own, wanted, strlen(wanted))) usleep(10000);
}

ssize_t write(int fd, const void *bytes, size_t count) {
    stall(fd);
    return ((ssize_t(*)(int, const void *, size_t))dlsym(RTLD_NEXT, "write"))(fd, bytes, count);
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t at) {
    stall(fd);
    return ((ssize_t(*)(int, const void *, size_t, off64_t))dlsym(RTLD_NEXT, "pwrite64"))(fd, bytes, count, at);
}

ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
    char port[16];
    /* The port is at the same offset in the addresses of both families. */
    const struct sockaddr_in *to = message->msg_name;
    if (to && read_setting("CUT_FILE", port) && ntohs(to->sin_port) == atoi(port)) return message->msg_iov[0].iov_len;
    return ((ssize_t(*)(int, const struct msghdr *, int))dlsym(RTLD_NEXT, "sendmsg"))(fd, message, flags);
}
