/** Verifies from inside a machine that it is confined, before any node starts. */

import { readlinkSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { run } from '../cluster/programs.ts';
import { asUser } from '../cluster/user.ts';
import { type Host, NAMESPACES } from './host.ts';

/** Mounts that bubblewrap creates itself, and the harmless devices that it takes from the host. */
const OWN_MOUNTS = /^\/(proc|dev(\/(null|zero|full|u?random|tty|pts))?)$/;

/** Prints a machine's namespaces, mounts and privileges, and which argument paths are visible. */
const SCRIPT = `set -e
for kind in ${NAMESPACES.join(' ')}; do readlink /proc/self/ns/$kind; done
while read -r _ _ _ _ path options _; do printf 'mount %s %s\\n' "$path" "$options"; done </proc/self/mountinfo
cat /proc/self/status
for path in "$@" /dev/watchdog* /proc/1/root/etc; do [ ! -e "$path" ] || echo "visible $path"; done`;

export class Breach extends Error {
  constructor(problems: readonly string[]) {
    super(`the sandbox is not safe, so nothing was run: ${problems.slice(0, 5).join('; ')}`);
  }
}

/** Safety: throws unless the lab has its own namespaces, because it is about to change routes. */
export function verifyLab({ namespaces }: Pick<Host, 'namespaces'>): void {
  const problems = [
    ...['net', 'mnt', 'pid']
      .filter((kind) => namespaces.includes(readlinkSync(`/proc/self/ns/${kind}`)))
      .map((kind) => `the lab has the host's ${kind} namespace`),
    ...Object.keys(networkInterfaces()).flatMap((name) => (name === 'lo' ? [] : `it has ${name}`)),
  ];
  if (problems.length > 0) throw new Breach(problems);
}

/**
 * Runs a test script under the wrapper command `confine`, and returns each way in which it is not
 * confined. Only the mounts in `writable` may be writable, and no path in `absent` may be visible.
 */
export async function problemsOf(
  confine: readonly string[],
  { namespaces, hidden }: Pick<Host, 'namespaces' | 'hidden'>,
  { writable, absent }: Readonly<Record<'writable' | 'absent', readonly string[]>>,
): Promise<string[]> {
  const paths = [...hidden.values(), ...absent];
  const [program = '', ...args] = [...confine, 'sh', '-c', SCRIPT, 'sh', ...paths];
  const { stdout } = await run(program, args, asUser(null));
  const lines = stdout.split('\n');
  const isOwn = (kind: string): boolean =>
    lines.some((line) => line.startsWith(`${kind}:[`) && !namespaces.includes(line));
  const isUnprivileged = /^CapEff:\s+0+$/m.test(stdout) && /^NoNewPrivs:\s+1$/m.test(stdout);
  return [
    ...NAMESPACES.flatMap((kind) => (isOwn(kind) ? [] : `it has the host's ${kind} namespace`)),
    ...(isUnprivileged ? [] : ['it has privileges, or can gain them']),
    ...[...stdout.matchAll(/^visible (.*)/gm)].map(([, path]) => `it can reach ${path}`),
    ...[...stdout.matchAll(/^mount (\S+) (?!ro,\S*nodev)/gm)]
      .filter(([, path = '']) => !OWN_MOUNTS.test(path) && !writable.includes(path))
      .map(([, path]) => `it can write to ${path}`),
  ];
}
