/*
 * Takes the space of one process's disk. While the file $NEMESIS_OUTAGE holds 1, no file can grow. While it holds 2, every
 * fdatasync fails for lack of space, as on a thin volume. It is compiled behind clock.c.
 */
#include <errno.h>
#include <sys/stat.h>
#include <unistd.h>

static int is_outage(int kind) {
    const char *path = getenv("NEMESIS_OUTAGE");
    FILE *file = path ? fopen(path, "re") : NULL;
    int found = file ? fgetc(file) - '0' : 0;
    if (file) fclose(file);
    errno = ENOSPC;
    return found == kind;
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t at) {
    struct stat file;
    if (!fstat(fd, &file) && at + (off64_t)count > file.st_size && is_outage(1)) return -1;
    return ((ssize_t(*)(int, const void *, size_t, off64_t))dlsym(RTLD_NEXT, "pwrite64"))(fd, bytes, count, at);
}

int fdatasync(int fd) { return is_outage(2) ? -1 : ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(fd); }
