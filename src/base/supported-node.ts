/** npm only warns about `engines`, and an older Node would leak memory in TLS handshakes. */

/** These equal `engines.node` of package.json. */
const MAJOR_MIN = 26;
const MINOR_MIN = 9;

/** Throws if this version of Node is too old. Every entry point calls it. */
export function checkNode(version: string = process.versions.node): void {
  const [major = 0, minor = 0] = version.split('.').map(Number);
  if ((major - MAJOR_MIN || minor - MINOR_MIN) >= 0) return;
  throw new Error(
    `etcd-node needs Node.js ${MAJOR_MIN}.${MINOR_MIN} or later, but ${process.execPath} is ${version}`,
  );
}
