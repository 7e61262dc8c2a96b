// slow-disk CONTROL COMMAND...: runs the command, in this process, with syncs that can be delayed.
// A seccomp filter reports each fsync and fdatasync to a child process, which lets it go ahead
// after the delay. Unlike a preloaded library, that also works for Go. Needs Linux 5.19.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define POLL_MS 10

// The file CONTROL. slow-disk.ts writes the first field, and reads the second.
static volatile struct { uint32_t delay_ms, delayed; } *control;
static int listener;

static void fail(const char *what) {
  perror(what);
  exit(2);
}

static int64_t now_ms(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

// The real sync follows. This fails only if its thread has been killed.
static void release(uint64_t id) {
  struct seccomp_notif_resp response = {.id = id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
  ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
}

static void *hold(void *id) {
  for (int64_t from = now_ms(), left; (left = from + control->delay_ms - now_ms()) > 0;) {
    usleep(1000 * (left < POLL_MS ? left : POLL_MS));
  }
  release((uintptr_t)id);
  return NULL;
}

static void supervise(pid_t parent) {
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  if (getppid() != parent) exit(0);
  for (;;) {
    struct seccomp_notif call = {0};
    pthread_t thread;
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) != 0) {
      if (errno != EINTR && errno != ENOENT) fail("slow-disk: receiving a sync");
    } else if (control->delay_ms == 0) {
      release(call.id);
    } else {
      errno = pthread_create(&thread, NULL, hold, (void *)(uintptr_t)call.id);
      if (errno != 0) fail("slow-disk: holding a sync");
      pthread_detach(thread);
      control->delayed++;
    }
  }
}

int main(int argc, char **argv) {
  if (argc < 3) return fputs("usage: slow-disk CONTROL COMMAND...\n", stderr), 2;
  int file = open(argv[1], O_RDWR | O_CLOEXEC);
  if (file < 0) fail(argv[1]);
  control = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (control == MAP_FAILED) fail(argv[1]);

  struct sock_filter code[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
      BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fsync, 4, 0),
      BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fdatasync, 3, 0),
      // A sync through io_uring would bypass the filter. Without it, Node uses its thread pool.
      BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_io_uring_setup, 1, 0),
      BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
      BPF_STMT(BPF_RET, SECCOMP_RET_ERRNO | ENOSYS),
      BPF_STMT(BPF_RET, SECCOMP_RET_USER_NOTIF),
  };
  struct sock_fprog filter = {sizeof code / sizeof *code, code};
  // As on a real disk, only a fatal signal interrupts the wait.
  int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
  prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
  listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
  if (listener < 0) fail("slow-disk: seccomp");

  pid_t parent = getpid(), child = fork();
  if (child < 0) fail("slow-disk: fork");
  if (child == 0) supervise(parent);
  execvp(argv[2], argv + 2);
  fail(argv[2]);
}
