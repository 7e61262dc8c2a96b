// A single member's repair gives the state before the damage, or the member says that it does not.
// REPAIR_SEEDS is the number of random histories for each program that begins one.
import { existsSync } from 'node:fs';
import { cp, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, afterEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import {
  decodeInternalRaftRequest,
  encodeInternalRaftRequest,
} from '../../src/codec/gen/etcdserverpb.ts';
import { decode, encode } from '../../src/codec/wire.ts';
import { connect, type EtcdClient, type EtcdOptions } from '../../src/index.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { StateMachine } from '../../src/replica/apply/state-machine.ts';
import { referenceProgram } from '../support/go-programs.mjs';
import { builtRelease } from '../support/releases.mjs';
import { testServer } from '../support/test-server.ts';
import { DAMAGES, KINDS, pick } from './damages.ts';
import { enableAuth, live, ROOT, removeLearners, wholeState } from './histories.ts';
import {
  damageValue,
  FROM_WAL,
  fill,
  type Node,
  newNodes,
  remove,
  root,
  SCRUB,
  VALUE,
} from './nodes.ts';
import { filesIn } from './rows.ts';

const SEEDS = Number(process.env['REPAIR_SEEDS'] ?? 2);
const SEED = Number(process.env['SEED'] ?? 1);
const UNVERIFIED = 'unverified_repairs_total';
const PROGRAMS = {
  'etcd 3.4': async () => ['etcd'],
  'etcd 3.7': async () => [await referenceProgram('etcd')],
  '0.3.0': async () => [process.execPath, join(await builtRelease('0.3.0'), 'dist/etcd.js')],
};

afterEach(() => void vi.restoreAllMocks());

const newNode = async () => (await newNodes(1))[0] as Node;
const digestOf = (node: Node) => `${node.db}.digest`;
const logOf = (node: Node, text: string) => node.lines.filter((line) => line.includes(text)).join();

function clientOf(node: Node, login = {}): EtcdClient {
  const client = connect([node.url], login);
  onTestFinished(() => client.close());
  return client;
}

async function runOther(node: Node, name: keyof typeof PROGRAMS, flags: string[] = []) {
  const server = await testServer({ ...node, command: await PROGRAMS[name]() });
  const timing = ['--heartbeat-interval=10', '--election-timeout=100'];
  const program = server.spawn(['--bcrypt-cost=4', ...flags, ...timing]);
  await program.ready();
  return program;
}

describe.each(['this server', 'etcd 3.4', 'etcd 3.7'] as const)(
  'a damaged data directory first written by %s',
  (first) => {
    const outcomes: Record<string, number> = {};
    afterAll(() => console.info(`repairs of histories begun by ${first}:`, outcomes));

    it.each(Array.from({ length: SEEDS }, (_, i) => SEED + i))(
      'is repaired exactly, or else reported as unverified or unrepairable, seed %i',
      async (seed) => {
        const random = seededRandom(seed);
        const node = await newNode();
        const flags = (): EtcdOptions => ({
          maxLearners: 1 + random.below(3),
          electionTimeout: pick([1000, 4000], random),
          bcryptCost: 4 + random.below(2),
          snapshotCount: pick([10, 10_000], random),
        });
        if (first !== 'this server') {
          const program = await runOther(node, first, [
            `--snapshot-count=${pick([10, 10_000], random)}`,
          ]);
          const client = clientOf(node);
          await live(client, random, 40);
          await client.close();
          await program.stop();
        }
        let before: unknown;
        const hasAuth = random.below(2) === 0;
        for (let life = 0; life < 3; life++) {
          await node.start(flags());
          if (hasAuth && life === 0) await enableAuth(node.etcd.client);
          const client = clientOf(node, hasAuth ? ROOT : {});
          await live(client, random, 30);
          if (life === 2) await removeLearners(client);
          before = await wholeState(client);
          await client.close();
          await node.etcd.close();
        }

        const files = [...(await filesIn(node.dataDir))].filter(
          ([name, { length }]) =>
            length > 0 &&
            Object.values(KINDS).some((kind) => kind !== KINDS.WAL && kind.test(name)),
        );
        const [name, content] = pick(files, random);
        const how = pick(['flip', 'truncate', 'delete', 'all', 'all'], random);
        const damaged = DAMAGES[how]?.(content, random, []);
        if (damaged === undefined) await remove(node.db);
        else
          await (damaged
            ? writeFile(join(node.dataDir, name), damaged)
            : rm(join(node.dataDir, name)));

        const failure = await node.start({ ...flags(), ...SCRUB }).catch((error: Error) => error);
        let outcome = 'refused';
        if (failure instanceof Error) expect(failure.message).toContain('cannot be repaired');
        else {
          const isClean = async () => (await node.metric('last_scrub_timestamp_seconds')) > 0;
          const hasGivenUp = () => logOf(node, 'cannot be repaired') !== '';
          await expect.poll(async () => hasGivenUp() || (await isClean())).toBe(true);
          if (hasGivenUp()) expect(await node.get('/health')).toContain('STORAGE DAMAGED');
          else if ((await node.metric(UNVERIFIED)) > 0) outcome = 'unverified';
          else {
            expect(await wholeState(clientOf(node, hasAuth ? ROOT : {})), `${how} ${name}`).toEqual(
              before,
            );
            outcome = (await node.metric(FROM_WAL)) > 0 ? 'verified' : 'no repair needed';
          }
        }
        outcomes[outcome] = (outcomes[outcome] ?? 0) + 1;
        if (first === 'this server')
          expect(outcome, logOf(node, '"level":50')).toMatch(/^verified|no repair/);
      },
    );
  },
);

describe("a bug planted in a repair's WAL replay", () => {
  const BUGS: Record<string, [request: string, change: object]> = {
    'changes a value': ['put', { value: Buffer.from('wrong') }],
    'drops a deletion': ['deleteRange', { key: 'absent' }],
    'changes the TTL of a lease': ['leaseGrant', { ttl: 999 }],
    'changes a password': ['authUserAdd', { hashedPassword: 'd3Jvbmc=' }],
    'changes the name of a member': [
      'clusterMemberAttrSet',
      { memberAttributes: { name: 'wrong', clientUrls: [] } },
    ],
  };

  function plant([kind, change]: [string, object]): void {
    const { apply } = StateMachine.prototype;
    vi.spyOn(StateMachine.prototype, 'apply').mockImplementation(function (
      this: StateMachine,
      entry,
    ) {
      if (entry.type !== 'normal' || entry.data.length === 0) return apply.call(this, entry);
      const decoded = decode(decodeInternalRaftRequest, entry.data);
      if (decoded.request?.case !== kind) return apply.call(this, entry);
      const request = { case: kind, value: { ...decoded.request.value, ...change } } as never;
      return apply.call(this, {
        ...entry,
        data: encode(encodeInternalRaftRequest, { ...decoded, request }),
      });
    });
  }

  describe.each([
    ['the recorded digest', (node: Node) => remove(node.db)],
    [
      'the damaged backend',
      async (node: Node) => {
        await remove(digestOf(node));
        await remove(join(node.db, 'large'));
      },
    ],
  ])('is caught by comparison with %s', (evidence, damage) => {
    it.each(Object.entries(BUGS))('if it %s', async (_, bug) => {
      const node = await newNode();
      await node.start({ bcryptCost: 4 });
      const { client } = node.etcd;
      await client.put('large', VALUE);
      await client.rpc.leaseGrant({ ttl: 1000 });
      await client.rpc.userAdd({ name: 'user', password: 'p' });
      await fill(node);
      const before = await wholeState(client);
      await node.etcd.close();
      await damage(node);
      const name =
        evidence === 'the damaged backend' ? 'the damaged backend' : 'the digest recorded';

      plant(bug);
      await expect(node.start()).rejects.toThrow(new RegExp(`from the WAL is wrong: .*${name}`));
      expect(existsSync(`${node.db}.damaged`)).toBe(false);

      vi.restoreAllMocks();
      await node.start();
      expect(await wholeState(node.etcd.client)).toEqual(before);
      expect(logOf(node, 'the damaged one can be deleted')).toContain(name);
      expect(await node.metric(UNVERIFIED)).toBe(0);
    });
  });
});

it('a repair from the WAL restores the same members and lease TTL after the flags have changed', async () => {
  const node = await newNode();
  await node.start({ maxLearners: 2, electionTimeout: 40_000 });
  const { rpc } = node.etcd.client;
  const { id, ttl } = await rpc.leaseGrant({ ttl: 1 });
  for (const port of [1, 2, 3]) {
    const adding = rpc.memberAdd({ peerUrls: [`http://127.0.0.1:${port}`], isLearner: true });
    await (port === 3 ? expect(adding).rejects.toThrow('too many learner') : adding);
  }
  await node.etcd.close();
  for (const maxLearners of [1, 3]) {
    await remove(node.db);
    await node.start({ maxLearners });
    const { client } = node.etcd;
    expect((await client.rpc.memberList({})).members).toHaveLength(3);
    expect([ttl, (await client.rpc.leaseTimeToLive({ id })).grantedTtl]).toEqual([60, 60]);
    await node.etcd.close();
  }
});

it('a repair is reported as unverified if both the old backend and its digest file are gone', async () => {
  const node = await newNode();
  await node.start({ snapshotCount: 10_000 });
  await fill(node);
  const before = await node.state();
  await node.etcd.close();
  await Promise.all([remove(node.db), remove(digestOf(node))]);
  await node.start();
  expect(await node.state()).toEqual(before);
  expect(await node.metric(UNVERIFIED)).toBe(1);
  expect(logOf(node, 'it is unverified')).not.toBe('');
});

it('a member that lost its backend refuses to start if its WAL lacks entries that it had applied', async () => {
  const node = await newNode();
  await node.start();
  await node.etcd.close();
  await cp(node.wal, join(root, 'wal'), { recursive: true });
  await node.start();
  await fill(node);
  await node.etcd.close();
  await Promise.all([remove(node.db), remove(node.wal)]);
  await cp(join(root, 'wal'), node.wal, { recursive: true });
  await expect(node.start()).rejects.toThrow(/truncated or lost.*was applied/);
});

it('a repair is verified against the damaged backend if the older release 0.3.0 last wrote to it', {
  tags: 'ci-long',
}, async () => {
  const node = await newNode();
  await node.start();
  await node.etcd.client.put('large', VALUE);
  await node.etcd.close();
  const release = await runOther(node, '0.3.0');
  const client = clientOf(node);
  expect(await client.get('large')).toBe(VALUE);
  await live(client, seededRandom(1), 15);
  await removeLearners(client);
  const keys = await client.getAll({ prefix: '' });
  await release.stop();
  await remove(join(node.db, 'large'));
  await node.start();
  expect(await node.etcd.client.getAll({ prefix: '' })).toEqual(keys);
  expect(logOf(node, 'the damaged one can be deleted')).toContain('rows of the damaged backend');
});

describe('transactions that etcd 3.4 allows and this server does not', () => {
  /** With `prevKv`, by a user who may only write. */
  async function write(node: Node, flags: string[]) {
    const program = await runOther(node, 'etcd 3.4', flags);
    const { rpc } = clientOf(node);
    await rpc.put({ key: 'large', value: VALUE });
    await rpc.userAdd({ name: 'app', password: 'p' });
    await rpc.roleAdd({ name: 'app' });
    await rpc.userGrantRole({ user: 'app', role: 'app' });
    await rpc.roleGrantPermission({
      name: 'app',
      perm: { permType: 1, key: 'app/', rangeEnd: 'app0' },
    });
    await enableAuth({ rpc } as EtcdClient);
    const app = clientOf(node, { username: 'app', password: 'p' });
    for (let i = 0; i < 30; i++) {
      const value = { key: `app/${i}`, value: 'v', prevKv: true };
      await app.rpc.txn({ success: [{ request: { case: 'requestPut', value } }] });
    }
    return program;
  }
  const count = async (node: Node) =>
    (await clientOf(node, ROOT).rpc.range({ key: 'app/', rangeEnd: 'app0' })).count;

  it.each([10, 10_000])('are not lost by a repair, with a snapshot count of %i', async (n) => {
    const node = await newNode();
    await (await write(node, [`--snapshot-count=${n}`])).stop();
    await node.start({ ...SCRUB, snapshotCount: n });
    await damageValue(node);
    await expect.poll(() => logOf(node, 'cannot be repaired')).toContain('from the WAL is wrong');
    expect(await count(node)).toBe(30);
    expect(await node.get('/health')).toContain('STORAGE DAMAGED');
    await node.etcd.close();
    await remove(node.db);
    await expect(node.start()).rejects.toThrow(/its revision is \d+, but \d+ in the digest/);
  });

  it("prevent a takeover of etcd's data directory while they are only in its WAL", async () => {
    const node = await newNode();
    await (await write(node, ['--backend-batch-interval=1h'])).stop('SIGKILL');
    await expect(node.start()).rejects.toThrow(/may have acknowledged.*write any key/);
    const again = await runOther(node, 'etcd 3.4');
    await clientOf(node, ROOT).put('any', 'key');
    await again.stop();
    await node.start();
    expect(await count(node)).toBe(30);
  });
});
