// Takes one feature away from all file systems of a process on Linux. Load it with LD_PRELOAD.
//
// Compile it with -DWITHOUT_LOCKS or -DWITHOUT_RENAMES.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <linux/fcntl.h>

#ifdef WITHOUT_LOCKS
int fcntl(int descriptor, int command, void *argument) {
    if (command == F_OFD_SETLK) {
        errno = ENOLCK;
        return -1;
    }
    int (*real)(int, int, ...) = dlsym(RTLD_NEXT, "fcntl");
    return real(descriptor, command, argument);
}
#endif

#ifdef WITHOUT_RENAMES
int rename(const char *from, const char *to) {
    errno = ENOSYS;
    return -1;
}
#endif
