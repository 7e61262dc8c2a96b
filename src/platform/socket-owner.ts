/** Finds out which local process has opened a TCP connection over IPv4. */

import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import type { Socket } from 'node:net';

type Ends = Pick<Socket, 'localPort' | 'remotePort'>;

/** Returns the one of the process `groups` that holds the other end of the `accepted` socket. */
export function groupCalling(
  accepted: Ends,
  groups: readonly number[],
  platform: NodeJS.Platform = process.platform,
): number | undefined {
  return (platform === 'linux' ? fromProc : fromLsof)(accepted, groups);
}

function fromProc({ localPort, remotePort }: Ends, groups: readonly number[]): number | undefined {
  const [from, to] = [remotePort, localPort].map((port = 0) => port.toString(16).padStart(4, '0'));
  // The columns after the two addresses are the state, five others and the inode.
  const row = RegExp(`:${from} \\w+:${to} 01(?: +\\S+){5} +(\\d+)`, 'i');
  const inode = row.exec(readFileSync('/proc/net/tcp', 'latin1'))?.[1];
  if (inode === undefined) return undefined;
  for (const pid of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
    const stat = unlessGone(() => readFileSync(`/proc/${pid}/stat`, 'latin1')) ?? '';
    // The command's name is followed by the state, the parent and the group.
    const group = Number(stat.slice(stat.lastIndexOf(')')).split(' ')[3]);
    if (!groups.includes(group)) continue;
    const isSocket = (fd: string): boolean =>
      unlessGone(() => readlinkSync(`/proc/${pid}/fd/${fd}`)) === `socket:[${inode}]`;
    if (unlessGone(() => readdirSync(`/proc/${pid}/fd`))?.some(isSocket)) return group;
  }
  return undefined;
}

function fromLsof({ localPort, remotePort }: Ends, groups: readonly number[]): number | undefined {
  const words = ['-nP', '-a', '-g', groups.join(), `-iTCP:${remotePort}`, '-Fgn'];
  const listing: string = spawnSync('lsof', words, { encoding: 'latin1' }).stdout ?? '';
  const name = RegExp(`:${remotePort}->\\S+:${localPort}$`, 'm');
  const owner = listing.split(/^g/m).find((files) => name.test(files));
  return owner === undefined ? undefined : Number.parseInt(owner, 10);
}

/** A process may exit, or close a file, while it is being looked at. */
function unlessGone<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}
