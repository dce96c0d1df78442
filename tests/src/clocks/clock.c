/* A wall clock that is wrong: a library to be preloaded into a broker.
 *
 * While there is a file WRONG_CLOCK_WHILE, the wall clock is as many seconds ahead as the number in it says. Other clocks go right.
 *
 * SIGUSR2 makes the wall clock and the monotonic clock leap ahead, as if the process had been frozen. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* LEAP in mod.rs has the same value. */
enum { LEAP_SECONDS = 11 * 60 };

static atomic_long leapt_seconds;

static void leap(int number) {
    (void)number;
    leapt_seconds += LEAP_SECONDS;
}

__attribute__((constructor)) static void expect_leaps(void) { signal(SIGUSR2, leap); }

static long ahead_seconds(void) {
    const char *path = getenv("WRONG_CLOCK_WHILE");
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0) return 0;
    char text[16];
    ssize_t length = read(fd, text, sizeof text - 1);
    close(fd);
    if (length <= 0) return 0;
    text[length] = 0;
    return strtol(text, 0, 10);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, now);
    if (result == 0 && clock == CLOCK_REALTIME) now->tv_sec += ahead_seconds();
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_MONOTONIC)) now->tv_sec += leapt_seconds;
    return result;
}

/* Rust's threads wait until a time of the monotonic clock, which the kernel must get without the leaps. */
long syscall(long number, ...) {
    static long (*real)(long, ...);
    if (!real) real = (long (*)(long, ...))dlsym(RTLD_NEXT, "syscall");
    long words[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) words[i] = va_arg(list, long);
    va_end(list);
    struct timespec until;
    if (number == SYS_futex && (int)words[1] == FUTEX_WAIT_BITSET_PRIVATE && words[3]) {
        until = *(struct timespec *)words[3];
        until.tv_sec = until.tv_sec > leapt_seconds ? until.tv_sec - leapt_seconds : 0;
        words[3] = (long)&until;
    }
    return real(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}
