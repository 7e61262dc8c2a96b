// What members keep pins only what it is charged for. They run in this process, with the kit's
// call log and real peer connections, so one measurement covers every holder.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { createSecureContext } from 'node:tls';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { must } from '../../../src/base/assert.ts';
import { limits } from '../../../src/base/limits.ts';
import type { Etcd } from '../../../src/index.ts';
import { seededRandom } from '../../../src/platform/random.ts';
import { Authority } from '../../support/certificates.ts';
import { startCluster, startEtcd } from '../../support/kit.ts';
import { allocateUnrelated, FACTOR, SEED, valueSize } from './generated.ts';
import { KINDS, type Target } from './kinds.ts';

setFlagsFromString('--expose-gc');
const collectGarbage: () => void = runInNewContext('gc');

const STEPS = 100;
/** About what a member counts for a step besides its value: keys, headers and fixed overheads. */
const STEP_BYTES = 400;
/** For what no budget counts: scratch buffers, partly used slabs, the key index and the WAL. */
const FIXED_BYTES = 1024 * 1024;

const authority = new Authority();
const team = new Authority('team', { issuer: authority });
const leaf = team.issue();
const tls = { ca: authority.cert, cert: leaf.cert + team.cert, key: leaf.key };
const certFile = team.file('chain', tls.cert);
const MUTUAL_TLS = {
  certFile,
  keyFile: leaf.keyFile,
  trustedCaFile: authority.certFile,
  peerCertFile: certFile,
  peerKeyFile: leaf.keyFile,
  peerTrustedCaFile: authority.certFile,
  connectOptions: { tls },
};

async function bufferBytes(): Promise<number> {
  // Finalizers run after a collection, and dead buffers are freed in the background.
  for (let i = 0; i < 3; i++) {
    await nextTurn();
    collectGarbage();
  }
  return process.memoryUsage().arrayBuffers;
}

/** Time stands still, so nothing expires and staged rows stay. */
async function startMembers(options = {}) {
  // The kit would warn about the calls that are left waiting on purpose.
  const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => warn.mockRestore());
  const cluster = await startCluster(3, { ...options, time: 'manual', enableV2: true });
  onTestFinished(() => cluster.close());
  await cluster.advance('5s');
  return { cluster, targets: cluster.names.map((name) => targetOf(cluster.member(name))) };
}

function targetOf({ client, clientUrls, connectOptions }: Etcd): Target {
  const secureContext = connectOptions.tls ? createSecureContext(tls) : undefined;
  return { client, url: must(clientUrls[0], 'a member has a URL'), connectOptions, secureContext };
}

async function expectWithinBudgets(
  targets: readonly Target[],
  kinds: readonly (typeof KINDS)[string][],
  count: number,
) {
  const random = seededRandom(SEED);
  const steps = [];
  for (const kind of kinds) for (const target of targets) steps.push(await kind(target));
  for (const [i, step] of steps.entries()) await step(`warm${i}`, 'v');
  const before = await bufferBytes();
  let counted = 0;
  for (let i = 0; i < count; i++) {
    const step = must(steps[random.below(steps.length)], 'a step');
    const size = valueSize(random, i);
    const copies = await step(`name${i}`, 'v'.repeat(size));
    counted += targets.length * (STEP_BYTES + copies * size);
    allocateUnrelated();
  }
  const grown = (await bufferBytes()) - before;
  expect(grown).toBeLessThan(FACTOR * counted + FIXED_BYTES);
}

describe.each([
  ['without TLS', {}],
  ['with mutual TLS', MUTUAL_TLS],
])('%s,', (_, options) => {
  it.for(Object.entries(KINDS))(
    '%s retain only memory that the budgets count',
    async ([, kind]) => {
      const { targets } = await startMembers(options);
      await expectWithinBudgets(targets, [kind], STEPS);
    },
  );

  it('a mix of all workloads retains only memory that the budgets count', async () => {
    const { targets } = await startMembers(options);
    await expectWithinBudgets(targets, Object.values(KINDS), 5 * STEPS);
  });
});

it('a member with a data directory retains only memory that the budgets count', async () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'etcd-retention-'));
  onTestFinished(() => rmSync(dataDir, { recursive: true }));
  const member = await startEtcd({ dataDir, enableV2: true, unsafeNoFsync: true });
  onTestFinished(() => member.close());
  await expectWithinBudgets([targetOf(member)], Object.values(KINDS), 5 * STEPS);
});

it('a restarted member does not keep the WAL segment that it has replayed', async () => {
  const { cluster } = await startMembers();
  const { client, name } = await cluster.leader();
  const follower = must(
    cluster.names.find((other) => other !== name),
    'a follower',
  );
  await client.put('key', 'value');
  const before = await bufferBytes();
  await cluster.restart(follower);
  const grown = (await bufferBytes()) - before;
  expect(grown).toBeLessThan(limits.walReserveBytes / 2);
});
