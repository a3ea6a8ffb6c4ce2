// A library that is preloaded into a node, and makes its threads fail. It looks for files in the directory $FAULTS.
// - `THREAD.panic` makes that thread's next reading of the clock fail, at which Rust panics.
// - While `THREAD.blocked` exists, that thread cannot create its event loop.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>
static const char *fault(char *path, const char *kind) {
    char thread[16] = "";
    prctl(PR_GET_NAME, thread);
    snprintf(path, 512, "%s/%s.%s", getenv("FAULTS"), thread, kind);
    return path;
}
int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    char path[512];
    int before = errno;
    if (clock == CLOCK_MONOTONIC && unlink(fault(path, "panic")) == 0) return errno = EIO, -1;
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    return errno = before, real(clock, time);
}
int epoll_create1(int flags) {
    char path[512];
    if (access(fault(path, "blocked"), F_OK) == 0) return errno = EMFILE, -1;
    return ((int (*)(int))dlsym(RTLD_NEXT, "epoll_create1"))(flags);
}
