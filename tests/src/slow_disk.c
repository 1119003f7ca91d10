// Makes the disk of a process slow: preload it, and name a directory in GFS_SLOW_DISKS. While that has a file whose name is the
// id of the process, each sync and each read at an offset takes 300 ms longer. While it has that name with the ending
// `.stalled`, they wait, for at most five minutes.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void wait_if_slow(void) {
    const char *directory = getenv("GFS_SLOW_DISKS");
    char flag[4096];
    int before = errno;
    snprintf(flag, sizeof flag, "%s/%d", directory ? directory : "", getpid());
    if (directory && access(flag, F_OK) == 0) usleep(300000);
    snprintf(flag, sizeof flag, "%s/%d.stalled", directory ? directory : "", getpid());
    for (int turn = 0; turn < 3000 && directory && access(flag, F_OK) == 0; turn++) usleep(100000);
    errno = before;
}

#define SLOW(type, name, parameters, arguments)                   \
    type name parameters {                                        \
        wait_if_slow();                                           \
        return ((type(*) parameters)dlsym(RTLD_NEXT, #name)) arguments; \
    }

SLOW(int, fsync, (int file), (file))
SLOW(int, fdatasync, (int file), (file))
SLOW(ssize_t, pread, (int file, void *to, size_t length, off_t at), (file, to, length, at))
SLOW(ssize_t, pread64, (int file, void *to, size_t length, off64_t at), (file, to, length, at))
