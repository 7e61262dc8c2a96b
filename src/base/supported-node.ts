/**
 * npm only warns about `engines`, and an older Node may lack `zlib.crc32c` or leak memory in TLS
 * handshakes. The library's modules load before this check, so they must not import by name, or
 * call while they load, what an older Node lacks.
 */

/** These equal `engines.node` of package.json. */
const MAJOR_MIN = 26;
const MINOR_MIN = 15;

/** Throws if this version of Node is too old. Every entry point calls it. */
export function checkNode(
  version: string = process.versions.node,
  isBun: boolean = process.versions['bun'] !== undefined,
): void {
  const [major = 0, minor = 0] = version.split('.').map(Number);
  // Bun 1.5 reports 26.12. It has no `zlib.crc32c`, and computes the checksums with tables.
  if (isBun && major === MAJOR_MIN) return;
  if ((major - MAJOR_MIN || minor - MINOR_MIN) >= 0) return;
  throw new Error(
    `etcd-node needs Node.js ${MAJOR_MIN}.${MINOR_MIN} or later, but ${process.execPath} is ${version}`,
  );
}
