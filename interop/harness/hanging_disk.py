"""Disks that a test can make hang while the nodes run."""

import subprocess
from pathlib import Path

HANGING_SYNCS = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
int fdatasync(int fd) {
    char link[64], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 8) > 0 && strrchr(path, '/')) {
        strcpy(strrchr(path, '/'), "/hang");
        while (access(path, F_OK) == 0) usleep(20000);
    }
    return ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(fd);
}
"""


def hanging_syncs(place: Path) -> Path:
    """Builds a library for LD_PRELOAD. With it, a file's sync waits while its directory holds a file `hang`."""
    library = place / "hang.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=HANGING_SYNCS, text=True, check=True)
    return library
