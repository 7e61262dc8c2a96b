/**
 * Finds out which local process has opened a TCP connection over IPv4. That takes tens of
 * milliseconds, so it must not block: members in this process would take it for a stall.
 */

import { spawn } from 'node:child_process';
import { readdir, readFile, readlink } from 'node:fs/promises';
import type { Socket } from 'node:net';
import { text } from 'node:stream/consumers';

type Ends = Pick<Socket, 'localPort' | 'remotePort'>;
type Group = number | undefined;

/** Returns the one of the process `groups` that holds the other end of the `accepted` socket. */
export function groupCalling(
  accepted: Ends,
  groups: readonly number[],
  platform: NodeJS.Platform = process.platform,
): Promise<Group> {
  return (platform === 'linux' ? fromProc : fromLsof)(accepted, groups);
}

async function fromProc(
  { localPort, remotePort }: Ends,
  groups: readonly number[],
): Promise<Group> {
  const [from, to] = [remotePort, localPort].map((port = 0) => port.toString(16).padStart(4, '0'));
  // The columns after the two addresses are the state, five others and the inode.
  const row = RegExp(`:${from} \\w+:${to} 01(?: +\\S+){5} +(\\d+)`, 'i');
  const inode = row.exec(await readFile('/proc/net/tcp', 'latin1').catch(gone))?.[1];
  if (inode === undefined) return undefined;
  for (const pid of (await readdir('/proc')).filter((name) => /^\d+$/.test(name))) {
    const stat = await readFile(`/proc/${pid}/stat`, 'latin1').catch(gone);
    // The command's name is followed by the state, the parent and the group.
    const group = Number(stat.slice(stat.lastIndexOf(')')).split(' ')[3]);
    if (!groups.includes(group)) continue;
    const fds = await readdir(`/proc/${pid}/fd`).catch(() => []);
    const files = await Promise.all(fds.map((fd) => readlink(`/proc/${pid}/fd/${fd}`).catch(gone)));
    if (files.includes(`socket:[${inode}]`)) return group;
  }
  return undefined;
}

async function fromLsof(
  { localPort, remotePort }: Ends,
  groups: readonly number[],
): Promise<Group> {
  const words = ['-nP', '-a', '-g', groups.join(), `-iTCP:${remotePort}`, '-Fgn'];
  const lsof = spawn('lsof', words, { stdio: ['ignore', 'pipe', 'ignore'] }).on('error', gone);
  const name = RegExp(`:${remotePort}->\\S+:${localPort}$`, 'm');
  const owner = (await text(lsof.stdout)).split(/^g/m).find((files) => name.test(files));
  return owner === undefined ? undefined : Number.parseInt(owner, 10);
}

/** A process may exit, or close a file, while it is being looked at. */
const gone = (): string => '';
