// A preloaded library that adds the seconds in the file $CLOCK_OFFSET_FILE to the date and to the monotonic clocks.
// The kernel's clocks do not change, so it subtracts them from the deadlines of absolute waits.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// Declares `original` as the function of the C library.
#define FIND_ORIGINAL(name)            \
    static __typeof__(name) *original; \
    if (!original) original = dlsym(RTLD_NEXT, #name)

static const int64_t no_offset = 0;
static const volatile int64_t *offset = &no_offset;

__attribute__((constructor)) static void map_offset(void) {
    int file = open(getenv("CLOCK_OFFSET_FILE"), O_RDONLY);
    offset = mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, file, 0);
    if (offset == MAP_FAILED) abort();
    close(file);
}

static struct timespec on_kernel_clock(struct timespec deadline) {
    deadline.tv_sec -= *offset;
    if (deadline.tv_sec < 0) deadline.tv_sec = 0;
    return deadline;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    FIND_ORIGINAL(clock_gettime);
    int result = original(clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_MONOTONIC || clock == CLOCK_BOOTTIME)) {
        time->tv_sec += *offset;
    }
    return result;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *remaining) {
    FIND_ORIGINAL(clock_nanosleep);
    struct timespec wait = flags & TIMER_ABSTIME ? on_kernel_clock(*time) : *time;
    return original(clock, flags, &wait, remaining);
}

long syscall(long number, ...) {
    FIND_ORIGINAL(syscall);
    long args[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) args[i] = va_arg(list, long);
    va_end(list);

    struct timespec deadline;
    if (number == SYS_futex && ((int)args[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && args[3]) {
        deadline = on_kernel_clock(*(const struct timespec *)args[3]);
        args[3] = (long)&deadline;
    }
    return original(number, args[0], args[1], args[2], args[3], args[4], args[5]);
}
