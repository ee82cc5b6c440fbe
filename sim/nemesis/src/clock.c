/*
 * Moves the wall clock of one process. Preloaded into it, this answers in the place of the C library's clock_gettime: to
 * CLOCK_REALTIME it adds the milliseconds that stand in the file $NEMESIS_CLOCK, which is read again every 20 ms. All other clocks
 * are as they are. A file that is missing or holds no number means 0.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define READ_EVERY_NS 20000000LL
#define SECOND_NS 1000000000LL

typedef int clock_function(clockid_t, struct timespec *);

static long long offset_ns(clock_function *real) {
    static _Atomic long long offset, read_at;
    struct timespec now;
    real(CLOCK_MONOTONIC, &now);
    long long now_ns = now.tv_sec * SECOND_NS + now.tv_nsec, last = read_at;
    /* One thread reads the file; the others go on with what was read before. */
    if ((last == 0 || now_ns - last >= READ_EVERY_NS) && atomic_compare_exchange_strong(&read_at, &last, now_ns)) {
        const char *path = getenv("NEMESIS_CLOCK");
        FILE *file = path ? fopen(path, "re") : NULL;
        long long milliseconds = 0;
        if (file) {
            if (fscanf(file, "%lld", &milliseconds) != 1) milliseconds = 0;
            fclose(file);
        }
        offset = milliseconds * 1000000LL;
    }
    return offset;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static _Atomic(clock_function *) found;
    clock_function *real = found;
    if (!real) found = real = (clock_function *)dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) {
        long long moved_ns = time->tv_sec * SECOND_NS + time->tv_nsec + offset_ns(real);
        time->tv_sec = moved_ns / SECOND_NS;
        time->tv_nsec = moved_ns % SECOND_NS;
    }
    return result;
}

/* The file is read before the program has a second thread, so that a wrong clock is wrong from the first look on. */
__attribute__((constructor)) static void look_once(void) {
    struct timespec time;
    clock_gettime(CLOCK_REALTIME, &time);
}
