/* Makes calls on the files below one directory fail. It is preloaded into a process, so that
   RocksDB, SQLite and Python all meet the same disk. failing_disk.py sets the variables. */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { WRITE, SYNC, OPEN, RENAME, KINDS };

char fault_root[1024];
int fault_calls[KINDS]; /* so far, by kind */
int fault_kind = -1;
int fault_first, fault_last; /* the calls of that kind that fail */
int fault_errno;             /* 0: writes are short, and nothing fails */
int fault_torn;              /* the first write stores half of its bytes */
int fault_hits;

/* 0 for a call that goes well, else its number among the faulty ones. */
static int is_faulty(int kind, const char *path) {
    if (!fault_root[0] || strncmp(path, fault_root, strlen(fault_root))) return 0;
    int call = __sync_fetch_and_add(&fault_calls[kind], 1);
    if (kind != fault_kind || call < fault_first || call > fault_last) return 0;
    errno = fault_errno;
    return __sync_add_and_fetch(&fault_hits, 1);
}

static int is_faulty_file(int kind, int file) {
    char link[32], path[1024] = "";
    if (!fault_root[0]) return 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return readlink(link, path, sizeof path - 1) > 0 ? is_faulty(kind, path) : 0;
}

static int write_fails(int file, size_t *size) {
    int hit = is_faulty_file(WRITE, file);
    if (hit && fault_errno && !(fault_torn && hit == 1)) return 1;
    if (hit) *size = (*size + 1) / 2;
    return 0;
}

#define REAL(name) ({ static typeof(name) *real; real ? real : (real = dlsym(RTLD_NEXT, #name)); })

ssize_t write(int file, const void *data, size_t size) {
    return write_fails(file, &size) ? -1 : REAL(write)(file, data, size);
}

#define PWRITE(name)                                                             \
    ssize_t name(int file, const void *data, size_t size, off_t at) {            \
        return write_fails(file, &size) ? -1 : REAL(name)(file, data, size, at); \
    }
PWRITE(pwrite)
PWRITE(pwrite64)

#define OPENING(name)                                                      \
    int name(const char *path, int flags, ...) {                           \
        va_list rest;                                                      \
        va_start(rest, flags);                                             \
        int mode = va_arg(rest, int);                                      \
        va_end(rest);                                                      \
        return is_faulty(OPEN, path) ? -1 : REAL(name)(path, flags, mode); \
    }
OPENING(open)
OPENING(open64)

DIR *opendir(const char *path) { return is_faulty(OPEN, path) ? nullptr : REAL(opendir)(path); }
int fsync(int file) { return is_faulty_file(SYNC, file) ? -1 : REAL(fsync)(file); }
int fdatasync(int file) { return is_faulty_file(SYNC, file) ? -1 : REAL(fdatasync)(file); }

int rename(const char *from, const char *to) {
    return is_faulty(RENAME, from) ? -1 : REAL(rename)(from, to);
}
