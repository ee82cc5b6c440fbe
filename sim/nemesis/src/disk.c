/*
 * Slows the disk of one process down. Preloaded into it, this makes each sync take longer by the milliseconds that stand in the file
 * $NEMESIS_DISK. A file that is missing or holds no number means 0.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

static int sync_slowly(const char *name, int fd) {
    const char *path = getenv("NEMESIS_DISK");
    FILE *file = path ? fopen(path, "re") : NULL;
    long milliseconds = 0;
    if (file) {
        if (fscanf(file, "%ld", &milliseconds) != 1) milliseconds = 0;
        fclose(file);
    }
    struct timespec longer = {milliseconds / 1000, milliseconds % 1000 * 1000000};
    nanosleep(&longer, NULL);
    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, name);
    return real(fd);
}

int fsync(int fd) { return sync_slowly("fsync", fd); }
int fdatasync(int fd) { return sync_slowly("fdatasync", fd); }
