// A member process under a memory limit that the kernel enforces. Expects a fresh build, unless
// ETCD_NODE_CMD selects another server, such as Go's etcd.
import { onTestFinished } from 'vitest';
import { type Server, THIS_BUILD } from '../../support/server.ts';
import { testServer } from '../../support/test-server.ts';
import { MemoryGroup } from './memory-group.ts';

export const CAN_LIMIT = process.platform === 'linux' && process.getuid?.() === 0;
export const SERVER = process.env['ETCD_NODE_CMD']?.split(' ') ?? THIS_BUILD;

/** It is not started yet. The test fails if it runs out of memory. */
export function limitedMember(mib: number, command = SERVER): Promise<Server> {
  const group = new MemoryGroup(mib);
  // These callbacks run in reverse order, so the member has ended by then.
  onTestFinished(() => group.remove());
  return testServer({ command: group.within(command) });
}
