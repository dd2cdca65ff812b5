/* A library for LD_PRELOAD that delays each sync. The length of the file SYNC_DELAY_FILE is the delay
   in milliseconds, because a length changes atomically. Shortening the file releases waiting syncs. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { STEP_MS = 10 };

static off_t delay_ms(void) {
    const char *path = getenv("SYNC_DELAY_FILE");
    struct stat file;
    /* A run whose fault silently did nothing would pass. */
    if (path == NULL || stat(path, &file) != 0) abort();
    return file.st_size;
}

static int delayed(long call, int descriptor) {
    for (off_t waited = 0; waited < delay_ms(); waited += STEP_MS) usleep(STEP_MS * 1000);
    return (int)syscall(call, descriptor);
}

int fsync(int descriptor) { return delayed(SYS_fsync, descriptor); }
int fdatasync(int descriptor) { return delayed(SYS_fdatasync, descriptor); }
