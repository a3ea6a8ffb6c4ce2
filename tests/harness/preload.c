// A library that is preloaded into nodes, so that a test can set their clocks and make their disks hang.
// - The time of day is ahead by the seconds in the file $WALL_CLOCK_FILE, a native 64-bit integer. Other clocks and sleeps are left alone.
// - A sync waits while the file's directory, or one above it, holds a file named `.hang`.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *ahead_s;

__attribute__((constructor)) static void map_file(void) {
    const char *path = getenv("WALL_CLOCK_FILE");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return;
    void *mapped = mmap(NULL, sizeof *ahead_s, PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) ahead_s = mapped;
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, now);
    if (result == 0 && ahead_s && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) now->tv_sec += *ahead_s;
    return result;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    struct timespec exact;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &exact);
    *now = (struct timeval){exact.tv_sec, exact.tv_nsec / 1000};
    return 0;
}

time_t time(time_t *copy) {
    struct timespec exact;
    clock_gettime(CLOCK_REALTIME, &exact);
    if (copy) *copy = exact.tv_sec;
    return exact.tv_sec;
}

static int sync_later(const char *function, int file) {
    char link[64], path[4096] = "", *slash;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 8) > 0) {
        while ((slash = strrchr(path, '/'))) {
            strcpy(slash, "/.hang");
            while (access(path, F_OK) == 0) usleep(20000);
            *slash = 0;
        }
    }
    return ((int (*)(int))dlsym(RTLD_NEXT, function))(file);
}

int fdatasync(int file) { return sync_later("fdatasync", file); }

int fsync(int file) { return sync_later("fsync", file); }
