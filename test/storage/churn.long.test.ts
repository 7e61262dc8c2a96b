// Rounds of "write 400 000 small keys, delete most, compact while writing" with default flags, and
// with backups, defragmentations and restarts. The member and its backups must equal a model.
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { EtcdClient } from '../../src/index.ts';
import { startMember, tool } from './member.ts';
import { noise, scratch } from './rows.ts';

const ROUNDS = Number(process.env['CHURN_ROUNDS'] ?? 9);
const KEYS = 400_000;
const KEYS_PER_TXN = 125;

async function write(client: EtcdClient, count: number, pairOf: (i: number) => string[]) {
  let next = 0;
  const writer = async () => {
    while (next < count) {
      const success = Array.from({ length: KEYS_PER_TXN }, () => {
        const [key = '', value = ''] = pairOf(next++);
        return {
          request: {
            case: 'requestPut' as const,
            value: { key: Buffer.from(key), value: Buffer.from(value) },
          },
        };
      });
      await client.rpc.txn({ success });
    }
  };
  await Promise.all(Array.from({ length: 8 }, writer));
}

it(`the store matches a model after each of ${ROUNDS} rounds of churn`, {
  timeout: ROUNDS * 300_000,
}, async () => {
  const work = await scratch(onTestFinished);
  const [dataDir, backup, restored] = [
    join(work, 'data'),
    join(work, 'backup.db'),
    join(work, 'restored'),
  ];
  const text = noise('values', KEYS).toString('base64');
  const model = new Map<string, string>();
  const pair = (key: string, i: number) => {
    const value = text.slice(i, i + 64);
    if (!key.startsWith('/gone')) model.set(key, value);
    return [key, value];
  };
  const expectModel = async (client: EtcdClient) => {
    const pairs = Object.entries(await client.getAll({ prefix: '/' }));
    expect(pairs.filter(([key, value]) => model.get(key) !== value).slice(0, 5)).toEqual([]);
    expect(pairs.length).toBe(model.size);
  };
  let member = await startMember(dataDir);
  for (let round = 1; round <= ROUNDS; round++) {
    const { client, url, program } = member;
    const save = () => tool('etcdctl', ['--endpoints', url, 'snapshot', 'save', backup]);
    await write(client, KEYS, (i) =>
      pair(`/${i % 200 === 0 ? 'kept' : `gone${i % 8}`}/${round}/${i}`, i),
    );
    for (let part = 0; part < 8; part++) await client.delete({ prefix: `/gone${part}/` });
    const { header } = await client.rpc.put({ key: Buffer.from('round') });
    await Promise.all([
      client.rpc.compact({ revision: header?.revision ?? 0, physical: true }),
      write(client, 20_000, (i) => pair(`/busy/${i}`, i + round)),
      round % 2 === 0 && save(),
      round % 4 === 0 && client.rpc.defragment({}),
    ]);
    // The index of a running member would hide a record that came back. A restore rebuilds it.
    await save();
    await tool('etcdutl', ['snapshot', 'restore', backup, '--data-dir', restored]);
    const copy = await startMember(restored);
    await expectModel(copy.client);
    await copy.stop();
    await rm(restored, { recursive: true });
    expect(program.log).not.toMatch(/corrupt in|damaged|rebuil/);
    if (round % 3 === 0) {
      await member.stop(round % 2 === 0 ? 'SIGTERM' : 'SIGKILL');
      member = await startMember(dataDir);
    }
    await expectModel(member.client);
    console.info(`round ${round}: ${model.size} keys equal the model`);
  }
  await member.stop();
  await tool('etcdutl', ['verify', dataDir]);
});
