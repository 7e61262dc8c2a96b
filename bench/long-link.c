// `long-link MS` makes the TUN device `long`, which returns each IPv4 packet after MS milliseconds
// with its addresses swapped. So the far end of the device is the same host, a round trip of twice
// that time away. A proxy would hide the delay from TCP, and not every kernel has netem.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <linux/virtio_net.h>
#include <net/if.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { PACKETS_MAX = 2048, SOURCE_AT = sizeof(struct virtio_net_hdr) + 12 };

static struct packet {
  long long due_ns;
  ssize_t length;
  char bytes[sizeof(struct virtio_net_hdr) + 65536];
} queue[PACKETS_MAX];

static long long now_ns(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000000000LL + now.tv_nsec;
}

// The checksums are sums, so they stay valid.
static void swap_addresses(char *source) {
  char former[4];
  memcpy(former, source, 4);
  memcpy(source, source + 4, 4);
  memcpy(source + 4, former, 4);
}

int main(int argc, char **argv) {
  if (argc != 2) errx(2, "usage: long-link MS");
  long long delay_ns = atoll(argv[1]) * 1000000;
  struct ifreq device = {.ifr_name = "long", .ifr_flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR};
  int tun = open("/dev/net/tun", O_RDWR);
  if (tun < 0 || ioctl(tun, TUNSETIFF, &device) < 0) err(1, "cannot make the device");
  // Like a network card, the device takes up to 64 KiB at a time.
  if (ioctl(tun, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4) < 0) err(1, "cannot offload");
  fputs("ready\n", stderr);

  for (size_t first = 0, count = 0;;) {
    struct packet *oldest = &queue[first];
    long long wait_ns = count > 0 ? oldest->due_ns - now_ns() : delay_ns;
    if (count > 0 && wait_ns <= 0) {
      if (write(tun, oldest->bytes, oldest->length) < 0) err(1, "cannot write");
      first = (first + 1) % PACKETS_MAX;
      count--;
      continue;
    }
    struct pollfd input = {.fd = tun, .events = count < PACKETS_MAX ? POLLIN : 0};
    struct timespec wait = {wait_ns / 1000000000, wait_ns % 1000000000};
    if (ppoll(&input, 1, &wait, NULL) <= 0) continue;
    struct packet *packet = &queue[(first + count) % PACKETS_MAX];
    packet->length = read(tun, packet->bytes, sizeof packet->bytes);
    if (packet->length < 0) err(1, "cannot read");
    swap_addresses(packet->bytes + SOURCE_AT);
    packet->due_ns = now_ns() + delay_ns;
    count++;
  }
}
