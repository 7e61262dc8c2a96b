// Clients that read wait their turn for large streamed responses, and the member stays within a
// memory limit that the kernel enforces. Expects a fresh build.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { Election, Watch } from '../../../src/codec/gen/methods.ts';
import { mustPost, post } from '../../support/post.ts';
import { CAN_LIMIT, limitedMember } from './limited-member.ts';
import { type Call, Client } from './transports.ts';
import { reach, times, transportNamed } from './use-site.ts';

/** docs/operating/containers.md asks for at least this limit, and for no other setting. */
const LIMIT_MIB = 256;
const TXN_PUTS = 100;

/** Clients use a Unix socket. Over TCP, the kernel may take megabytes of each response. */
async function started() {
  const directory = mkdtempSync(join(tmpdir(), 'streams-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const socket = join(directory, 'socket');
  const member = await limitedMember(LIMIT_MIB);
  await member.start([`--listen-client-urls=${member.url},unix://${socket}`]);
  const connect = async (transport: string): Promise<Client> => {
    const client = await new Client(socket, transportNamed(transport)).connect();
    onTestFinished(() => client.close());
    return client;
  };
  return { member, connect };
}

/** Counts `part` in a call's response, which is too long to keep. */
function counting(call: Call, part: string): Call & { count: number } {
  const counted = Object.assign(call, { count: 0 });
  let rest = '';
  call.onText = (text) => {
    const all = rest + text;
    counted.count += all.split(part).length - 1;
    rest = all.slice(1 - part.length);
  };
  return counted;
}

async function expectCounts(calls: readonly (Call & { count: number })[], count: number) {
  await reach(calls, (call) => (call as (typeof calls)[number]).count >= count);
  expect(calls.map((call) => call.count)).toEqual(calls.map(() => count));
}

describe.runIf(CAN_LIMIT)(`under a memory limit of ${LIMIT_MIB} MiB`, () => {
  it('eight JSON watchers get the deletion of 130000 keys', async () => {
    const keys = 130_000;
    const { member, connect } = await started();
    for (let first = 0; first < keys; first += TXN_PUTS) {
      const success = Array.from({ length: TXN_PUTS }, (_, i) => ({
        request_put: { key: btoa(`k/${1_000_000 + first + i}`), value: btoa('ten bytes.') },
      }));
      await mustPost(member, 'kv/txn', { success });
    }
    const range = { key: btoa('k/'), range_end: btoa('k0') };
    // Watches with different IDs cannot share their lines, of about 24 MB each.
    const calls = await times(8, async (i) => {
      const request = { create_request: { ...range, prev_kv: true, watch_id: i + 1 } };
      return counting((await connect('gateway')).rpc(Watch.Watch, request), '"prev_kv"');
    });
    await reach(calls, ({ hasBegun }) => hasBegun);
    // The call may time out although the keys are deleted.
    await post(member, 'kv/deleterange', range);
    await expectCounts(calls, keys);
  });

  it.each([
    { transport: 'gateway', elections: 1, values: 1500, bytes: 3000 },
    { transport: 'gRPC', elections: 1, values: 1500, bytes: 3000 },
    { transport: 'gateway', elections: 64, values: 2, bytes: 700_000 },
  ])(
    '64 observers of $elections elections over $transport catch up with $values values of $bytes bytes',
    async ({ transport, elections, values, bytes }) => {
      const { member, connect } = await started();
      const proclaim = async (text: string): Promise<void> => {
        const value = btoa(text.padEnd(bytes, '.'));
        for (let i = 0; i < elections; i++)
          await mustPost(member, 'kv/put', { key: btoa(`election-${i}/1`), value });
      };
      await proclaim('first');
      const clients = await times(64, () => connect(transport));
      const calls = clients.map((client, i) => {
        const request = { name: btoa(`election-${i % elections}`) };
        return counting(client.rpc(Election.Observe, request), '"value"');
      });
      await expectCounts(calls, 1);
      for (const { wire } of clients) wire.tcp.pause();
      for (let i = 0; i < values; i++) await proclaim(`${i}`);
      for (const { wire } of clients) wire.tcp.resume();
      await expectCounts(calls, 1 + values);
    },
  );
});
