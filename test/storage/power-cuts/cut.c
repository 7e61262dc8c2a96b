// Preloaded into a program, this cuts the power of one loop mount at the Nth sync, rename or
// unlink on it: the file system is shut down, so nothing more reaches its device, and the process
// is killed. Child processes share the count.
//
//   CUT_MOUNT, CUT_IMAGE  the mount point, and the image file that must be mounted there
//   CUT_FROM, CUT_UNTIL   extended regular expressions for calls, such as "rename /data/a /data/b".
//                         Counting begins at the first match of one, and ends before the other's.
//   CUT_OMIT              the same for paths whose syncs are left out, to plant a bug
//   CUT_AT                N, from 1
//   CUT_STATE, CUT_TRACE  files on another file system: the count, and one line for each call
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/major.h>
#include <regex.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

// EXT4_IOC_SHUTDOWN and XFS_IOC_GOINGDOWN have the same number and flags. Neither flag writes data.
#define SHUTDOWN _IOR('X', 125, uint32_t)
enum { LOG_FLUSH = 1, NO_LOG_FLUSH = 2 };

static struct { atomic_int is_locked, has_begun, has_ended, count, is_cut, is_down; } *state;
static const char *mount_point, *image;
static regex_t from, until, omit;
static int cut_at, trace;

static _Noreturn void refuse(const char *why) {
  dprintf(STDERR_FILENO, "power cut refused: %s\n", why);
  _exit(99);
}

static const char *setting(const char *name) {
  const char *value = getenv(name);
  if (value == NULL) refuse(name);
  return value;
}

// Safety: the only source of a descriptor for the ioctl. The descriptor itself is checked, so no
// change of mounts in between can redirect it.
static int open_own_mount(void) {
  struct stat info;
  char path[64], backing[PATH_MAX] = "";
  int fd = open(mount_point, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (fd < 0 || fstat(fd, &info) != 0) refuse("cannot open the mount point");
  if (major(info.st_dev) != LOOP_MAJOR) refuse("not a loop device");
  snprintf(path, sizeof path, "/sys/dev/block/%d:%u/loop/backing_file", LOOP_MAJOR, minor(info.st_dev));
  int file = open(path, O_RDONLY | O_CLOEXEC);
  ssize_t length = file < 0 ? -1 : read(file, backing, sizeof backing);
  if (length < 2) refuse("the loop device has no image");
  close(file);
  backing[length - 1] = '\0';
  if (strcmp(backing, image) != 0) refuse("the loop device has another image");
  return fd;
}

__attribute__((constructor)) static void set_up(void) {
  mount_point = setting("CUT_MOUNT");
  image = setting("CUT_IMAGE");
  cut_at = atoi(setting("CUT_AT"));
  close(open_own_mount());
  if (regcomp(&from, setting("CUT_FROM"), REG_EXTENDED | REG_NOSUB) != 0) refuse("CUT_FROM");
  if (regcomp(&until, setting("CUT_UNTIL"), REG_EXTENDED | REG_NOSUB) != 0) refuse("CUT_UNTIL");
  if (regcomp(&omit, setting("CUT_OMIT"), REG_EXTENDED | REG_NOSUB) != 0) refuse("CUT_OMIT");
  trace = open(setting("CUT_TRACE"), O_WRONLY | O_APPEND | O_CLOEXEC);
  int fd = open(setting("CUT_STATE"), O_RDWR | O_CLOEXEC);
  if (trace < 0 || fd < 0 || ftruncate(fd, sizeof *state) != 0) refuse("cannot open its files");
  state = mmap(NULL, sizeof *state, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (state == MAP_FAILED) refuse("cannot map its state");
  close(fd);
}

// A call that overlaps the cut never returns, so nothing is acknowledged on the strength of it.
static int unless_cut(int result) {
  if (!state->is_cut) return result;
  for (int ms = 0; ms < 30000 && !state->is_down; ms++) usleep(1000);
  return raise(SIGKILL);
}

// The rest of an absolute path below the mount point, or NULL.
static const char *on_mount(const char *path) {
  size_t length = strlen(mount_point);
  if (path == NULL || strncmp(path, mount_point, length) != 0) return NULL;
  return path[length] == '/' ? path + length : path[length] == '\0' ? "/" : NULL;
}

static void before(const char *name, const char *path, const char *target, uint32_t how) {
  char call[2 * PATH_MAX + 16];
  path = on_mount(path);
  target = on_mount(target);
  if (path == NULL) return;
  snprintf(call, sizeof call, "%s %s%s%s", name, path, target ? " " : "", target ? target : "");
  // The thread that cuts keeps the lock, so its line is the last of the trace.
  while (atomic_exchange(&state->is_locked, 1)) unless_cut(usleep(50));
  if (!state->has_begun) state->has_begun = regexec(&from, call, 0, NULL, 0) == 0;
  else if (!state->has_ended) state->has_ended = regexec(&until, call, 0, NULL, 0) == 0;
  state->is_cut = state->has_begun && !state->has_ended && ++state->count == cut_at;
  dprintf(trace, "%s%s\n", state->is_cut ? "CUT " : "", call);
  if (state->is_cut) {
    if (ioctl(open_own_mount(), SHUTDOWN, &how) != 0) refuse(strerror(errno));
    state->is_down = 1;
    raise(SIGKILL);
  }
  state->is_locked = 0;
}

static int sync_with(int (*real)(int), int fd) {
  char link[32], path[PATH_MAX] = "";
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  if (readlink(link, path, sizeof path - 1) > 0) before("sync", path, NULL, NO_LOG_FLUSH);
  if (on_mount(path) && regexec(&omit, on_mount(path), 0, NULL, 0) == 0) return 0;
  return unless_cut(real(fd));
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

int fsync(int fd) { return sync_with(REAL(fsync), fd); }
int fdatasync(int fd) { return sync_with(REAL(fdatasync), fd); }

// Without a log flush, a cut at a rename or unlink would leave the same as a cut at the next sync.
// With it, as if the journal's timer had just fired, it leaves names without their data, and
// directories that are half deleted.
int rename(const char *path, const char *target) {
  before("rename", path, target, LOG_FLUSH);
  return unless_cut(REAL(rename)(path, target));
}

int unlink(const char *path) {
  before("unlink", path, NULL, LOG_FLUSH);
  return unless_cut(REAL(unlink)(path));
}
