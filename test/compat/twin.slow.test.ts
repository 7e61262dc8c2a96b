// Differential test: random operations must get the same responses from this server and etcd. SEED
// and OPS reproduce or lengthen a run; ETCD_NODE_CMD and ETCD_GO_CMD select the servers.
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Server } from '../support/server.ts';
import { findBinaries } from './binaries.ts';
import { Side } from './side.ts';
import { Twin } from './twin.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const OPERATIONS = Number(process.env['OPS'] ?? 20_000);
const BUILD_MS_MAX = 400_000;

describe('in a differential test, the server', { tags: 'ci-long' }, () => compare(OPERATIONS));
describe('in a short differential test, the server', () => compare(5000));

function compare(operations: number): void {
  const servers: Server[] = [];

  beforeAll(async () => {
    const { node, go } = await findBinaries();
    if (go === null) throw new Error('no etcd to compare with: set ETCD_GO_CMD');
    servers.push(await Server.start({ label: 'ours', command: node }));
    servers.push(await Server.start({ label: 'etcd', command: go }));
  }, BUILD_MS_MAX);

  afterAll(async () => {
    await Promise.all(servers.map((server) => server.close()));
  });

  it('responds to random operations exactly as etcd does', { timeout: 3_600_000 }, async () => {
    const [ours, etcd] = servers;
    if (ours === undefined || etcd === undefined) throw new Error('servers are missing');
    const sides = [new Side(ours), new Side(etcd)] as const;
    console.log(`seed ${SEED}, ${operations} operations, ${ours.version} and ${etcd.version}`);
    try {
      const report = await new Twin({ sides, seed: SEED, operations }).run();
      console.log(`revision ${report.revision}`, report.byMethod, report.allowed);
      expect(report.operations).toBe(operations);
    } catch (error) {
      for (const { label, running, log } of servers) {
        if (!running) console.error(`${label} has ended:\n${log.slice(-4000)}`);
      }
      throw error;
    } finally {
      for (const side of sides) side.close();
    }
  });
}
