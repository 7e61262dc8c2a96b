// Preloaded into User Mode Linux. It saves the registers of its processes in a buffer of fixed size,
// but the host's ptrace() restores them only from a buffer of the CPU's own size, which is larger
// on CPUs with AMX. This completes the shorter buffer with the process's current registers.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <string.h>
#include <sys/uio.h>

enum { GETREGSET = 0x4204, SETREGSET = 0x4205 };

long ptrace(int request, int pid, void *address, void *data) {
  static long (*real)(int, int, void *, void *);
  static char registers[32768];
  if (real == NULL) real = dlsym(RTLD_NEXT, "ptrace");
  if (request != SETREGSET || (long)address != NT_X86_XSTATE) return real(request, pid, address, data);
  struct iovec *given = data, full = {registers, sizeof registers};
  if (real(GETREGSET, pid, address, &full) != 0) return -1;
  memcpy(registers, given->iov_base, given->iov_len < full.iov_len ? given->iov_len : full.iov_len);
  return real(request, pid, address, &full);
}
