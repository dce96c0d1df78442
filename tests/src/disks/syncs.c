/* Holds syncs up: a library to be preloaded into a broker, whose disk then hangs or is slow.
 *
 * While there is a file SLOW_DISK_WHILE, a sync takes as many milliseconds longer as the number in it says; with no number in it, the
 * sync does not return before the file is gone. Writes are not held up: they go to the page cache, as on a real disk.
 *
 * While there is a file UNREADABLE_WHILE, the log files with a lower number than the one in it cannot be read. The broker reads without
 * the C library, so they are opened for writing only.
 *
 * While there is a file OVER_QUOTA_WHILE, syncs below the folder OVER_QUOTA_IN fail with EDQUOT, as on NFS. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define LOOK_US 10000

/* The number in the file that a variable names; 0 without the file, -1 if it is empty. */
static long number_in(const char *variable) {
    const char *path = getenv(variable);
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0) return 0;
    char text[16];
    ssize_t length = read(fd, text, sizeof text - 1);
    close(fd);
    if (length <= 0) return -1;
    text[length] = 0;
    return strtol(text, 0, 10);
}

static void wait_for_the_disk(void) {
    long delay;
    while ((delay = number_in("SLOW_DISK_WHILE")) < 0) usleep(LOOK_US);
    if (delay) usleep(delay * 1000);
}

#define REAL(name) \
    static __typeof__(&name) real; \
    if (!real) real = (__typeof__(&name))dlsym(RTLD_NEXT, #name)

static int is_unreadable(const char *path) {
    char resolved[PATH_MAX];
    const char *name = strstr(path, ".log") && realpath(path, resolved) ? strstr(resolved, "/batches/") : 0;
    return name && strstr(name, ".log") && strtol(name + strlen("/batches/"), 0, 10) < number_in("UNREADABLE_WHILE");
}

int open64(const char *path, int flags, ...) {
    REAL(open64);
    va_list rest;
    va_start(rest, flags);
    mode_t mode = flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    if ((flags & O_ACCMODE) == O_RDONLY && is_unreadable(path)) flags |= O_WRONLY;
    return real(path, flags, mode);
}

static int is_over_quota(int fd) {
    const char *signal = getenv("OVER_QUOTA_WHILE"), *folder = getenv("OVER_QUOTA_IN");
    if (!signal || !folder || access(signal, F_OK)) return 0;
    char link[32], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0 || !strstr(path, folder)) return 0;
    errno = EDQUOT;
    return 1;
}

int fsync(int fd) {
    REAL(fsync);
    wait_for_the_disk();
    return is_over_quota(fd) ? -1 : real(fd);
}

int fdatasync(int fd) {
    REAL(fdatasync);
    wait_for_the_disk();
    return is_over_quota(fd) ? -1 : real(fd);
}

int sync_file_range(int fd, off_t at, off_t length, unsigned flags) {
    REAL(sync_file_range);
    wait_for_the_disk();
    return real(fd, at, length, flags);
}
