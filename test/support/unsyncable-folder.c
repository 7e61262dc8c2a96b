// A preload that imitates a VirtualBox shared folder at SHARED_FOLDER, on Linux. Syncing a directory
// there fails with the number in SHARED_FOLDER_ERRNO, and links cannot be made. It replaces the C
// library's functions, so it also reaches LevelDB.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_within(const char *path) {
  const char *folder = getenv("SHARED_FOLDER");
  size_t length = strlen(folder);
  return strncmp(path, folder, length) == 0 && (path[length] == '/' || path[length] == '\0');
}

static int fail(int code) {
  errno = code;
  return -1;
}

static int sync_with(long call, int fd) {
  char link[32], path[PATH_MAX] = {0};
  struct stat status;
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  int is_refused = fstat(fd, &status) == 0 && S_ISDIR(status.st_mode) &&
                   readlink(link, path, sizeof path - 1) > 0 && is_within(path);
  return is_refused ? fail(atoi(getenv("SHARED_FOLDER_ERRNO"))) : syscall(call, fd);
}

int fsync(int fd) { return sync_with(SYS_fsync, fd); }
int fdatasync(int fd) { return sync_with(SYS_fdatasync, fd); }

int symlink(const char *target, const char *path) {
  return is_within(path) ? fail(EPERM) : symlinkat(target, AT_FDCWD, path);
}

int link(const char *target, const char *path) {
  return is_within(path) ? fail(EPERM) : linkat(AT_FDCWD, target, AT_FDCWD, path, 0);
}
