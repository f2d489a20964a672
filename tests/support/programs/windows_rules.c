// Gives a process on Linux a file system with the rules of Windows, as `/mnt/c` has them in WSL. Load it with LD_PRELOAD.
//
// A file that the parent process has open cannot be renamed or deleted. A rename cannot replace a file that either
// process has open, or move a folder that contains one. As in WSL, each refusal is a missing permission.
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

// Returns whether a process has opened `path` followed by `end`: "" for the file itself, or "/" for any file below it.
static bool is_open(pid_t process, const char *path, const char *end) {
    char folder[64], target[PATH_MAX];
    snprintf(folder, sizeof folder, "/proc/%d/fd", process);
    DIR *descriptors = opendir(folder);
    size_t length = strlen(path);
    bool found = false;
    for (struct dirent *entry; descriptors && !found && (entry = readdir(descriptors));) {
        ssize_t size = readlinkat(dirfd(descriptors), entry->d_name, target, sizeof target - 1);
        target[size < 0 ? 0 : size] = 0;
        found = strncmp(target, path, length) == 0 && target[length] == end[0];
    }
    if (descriptors) closedir(descriptors);
    return found;
}

static bool is_open_anywhere(const char *path, const char *end) {
    return is_open(getppid(), path, end) || is_open(getpid(), path, end);
}

static int refuse(void) {
    errno = EACCES;
    return -1;
}

int rename(const char *from, const char *to) {
    if (is_open(getppid(), from, "") || is_open_anywhere(from, "/") || is_open_anywhere(to, "")) return refuse();
    int (*real)(const char *, const char *) = dlsym(RTLD_NEXT, "rename");
    return real(from, to);
}

int unlink(const char *path) {
    if (is_open(getppid(), path, "")) return refuse();
    int (*real)(const char *) = dlsym(RTLD_NEXT, "unlink");
    return real(path);
}
