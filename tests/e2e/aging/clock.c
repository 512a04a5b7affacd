/* An LD_PRELOAD library that adds the seconds in the file $CLOCK_OFFSET_FILE to the wall and
 * monotonic clocks. The file is shared memory, so all processes advance at the same instant. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define NEXT(name) \
    static typeof(name) *next; \
    if (!next) next = dlsym(RTLD_NEXT, #name)

static const int64_t none = 0;
static const volatile int64_t *offset = &none;

[[gnu::constructor]] static void map_offset() {
    const char *path = getenv("CLOCK_OFFSET_FILE");
    int file = path ? open(path, O_RDONLY) : -1;
    void *memory = mmap(nullptr, sizeof none, PROT_READ, MAP_SHARED, file, 0);
    if (memory == MAP_FAILED) abort();
    offset = memory;
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    NEXT(clock_gettime);
    int result = next(clock, now);
    if (clock >= 0 && clock != CLOCK_PROCESS_CPUTIME_ID && clock != CLOCK_THREAD_CPUTIME_ID)
        now->tv_sec += *offset;
    return result;
}

/* OpenSSL checks certificates with this. */
time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return result ? *result = now.tv_sec : now.tv_sec;
}

/* The kernel compares absolute deadlines with its own clocks. */
static struct timespec real(const struct timespec *deadline) {
    time_t seconds = deadline->tv_sec - *offset;
    return (struct timespec){seconds > 0 ? seconds : 0, deadline->tv_nsec};
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *at, struct timespec *left) {
    NEXT(clock_nanosleep);
    struct timespec deadline = flags & TIMER_ABSTIME ? real(at) : *at;
    return next(clock, flags, &deadline, left);
}

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *at) {
    NEXT(sem_clockwait);
    struct timespec deadline = real(at);
    return next(semaphore, clock, &deadline);
}

int sem_timedwait(sem_t *semaphore, const struct timespec *at) {
    return sem_clockwait(semaphore, CLOCK_REALTIME, at);
}

int pthread_cond_timedwait(pthread_cond_t *cond, pthread_mutex_t *mutex, const struct timespec *at) {
    /* On x86-64, dlsym may return an older, incompatible version. */
    static typeof(pthread_cond_timedwait) *next;
    if (!next) next = dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2");
    if (!next) next = dlsym(RTLD_NEXT, "pthread_cond_timedwait");
    struct timespec deadline = real(at);
    return next(cond, mutex, &deadline);
}
