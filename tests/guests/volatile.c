/* Preloaded into quorate-guest, this makes `kill -9` a power failure for a guest's state: a write stays in the
 * process until it is synced, and a slow sync writes each half separately, so that a kill can tear it. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { PENDING_MAX = 16 };

/* The thread that writes a file also syncs it. */
static __thread struct { int fd; char *data; size_t length; off64_t at; } pending[PENDING_MAX];
static __thread int count;

ssize_t pwrite64(int fd, const void *data, size_t length, off64_t at) {
    char link[32], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0 || !strstr(path, "/state/")) return syscall(SYS_pwrite64, fd, data, length, at);
    if (count == PENDING_MAX) abort();
    pending[count++] = (typeof(*pending)){fd, memcpy(malloc(length), data, length), length, at};
    return length;
}

int fdatasync(int fd) {
    for (int i = 0; i < count; i++) {
        size_t half = pending[i].length / 2;
        if (pending[i].fd != fd) abort();
        usleep(3000);
        syscall(SYS_pwrite64, fd, pending[i].data + half, pending[i].length - half, pending[i].at + half);
        usleep(3000);
        syscall(SYS_pwrite64, fd, pending[i].data, half, pending[i].at);
        free(pending[i].data);
    }
    count = 0;
    return syscall(SYS_fdatasync, fd);
}
