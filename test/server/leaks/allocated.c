// A Node-API addon that exports one function: the bytes that glibc's malloc has handed out.
// Resident memory would hide a leak until it had filled the holes in the heap.
#include <malloc.h>
#include <stddef.h>

// Declared here because not every Node is installed with its headers.
int napi_create_double(void *env, double value, void **result);
int napi_create_function(void *env, const char *name, size_t length,
                         void *(*call)(void *, void *), void *data, void **result);

static void *allocated(void *env, void *info) {
  struct mallinfo2 usage = mallinfo2();
  void *result = NULL;
  napi_create_double(env, usage.uordblks + usage.hblkhd, &result);
  return result;
}

void *napi_register_module_v1(void *env, void *exports) {
  napi_create_function(env, "allocated", 9, allocated, NULL, &exports);
  return exports;
}
