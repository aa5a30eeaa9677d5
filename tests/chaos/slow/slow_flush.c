/* A library for LD_PRELOAD. It delays each flush by the milliseconds in the file that FLUSH_MS_FILE names. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static long delay_ms(void) {
    char text[16] = {0};
    int file = open(getenv("FLUSH_MS_FILE"), O_RDONLY | O_CLOEXEC);
    if (file < 0) return 0;
    ssize_t length = read(file, text, sizeof text - 1);
    close(file);
    return length > 0 ? atol(text) : 0;
}

static long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static int flush_late(const char *name, int file) {
    long began_ms = now_ms();
    /* The delay is read again and again, so that a flush that hangs ends when the disk recovers. */
    while (now_ms() - began_ms < delay_ms()) usleep(10000);
    return ((int (*)(int))dlsym(RTLD_NEXT, name))(file);
}

int fsync(int file) { return flush_late("fsync", file); }
int fdatasync(int file) { return flush_late("fdatasync", file); }
