/** New TLS connections to a member that etcd's `benchmark` tool saturates with puts. */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createSecureContext } from 'node:tls';
import { must } from '../src/base/assert.ts';
import { launch, until } from './processes.ts';
import { ATTEMPT_MS, Client } from './reconnect/client.ts';
import { check, type Row, scaled } from './row.ts';
import { median } from './statistics.ts';

const CONNECTIONS = 150;
const WARM_UP_PUTS = 10_000;
const WAIT_MS_MAX = 20_000;
const LOAD = ['put', '--total=5000000', '--clients=1000', '--conns=100', '--val-size=256'];

export const BUSY_TLS: Row = {
  name: 'busy-tls',
  group: 'dcs',
  title: (scale) =>
    `${scaled(CONNECTIONS, scale)} clients connect with TLS at once and read a key, while 1 000 others put`,
  lines: [
    { figure: 'failed', what: 'failed, or not served within 20 s', isCount: true },
    { figure: 'late', what: "not served within Patroni's 3.3 s", isCount: true },
    { figure: 'median', what: 'median wait, ms' },
    { figure: 'longest', what: 'longest wait, ms' },
    { figure: 'puts', what: 'puts per second meanwhile', isRate: true },
  ],
  async measure({ cluster, tool, scale }) {
    cluster.useTls();
    const member = await cluster.start(1);
    const ca = must(member.ca, 'the CA');
    const caFile = join(cluster.directory, 'trusted.crt');
    writeFileSync(caFile, ca);
    const client = new Client(createSecureContext({ ca }), WAIT_MS_MAX);
    const port = Number(new URL(member.url).port);
    const read = { port, path: 'kv/range', body: { key: btoa('a') } };
    const revision = async (): Promise<number> => (await member.state()).revision;
    const load = launch([tool, ...LOAD, `--endpoints=${member.url}`, `--cacert=${caFile}`]);
    try {
      await until('the load runs', async () => (await revision()) > scaled(WARM_UP_PUTS, scale));
      const revisionBefore = await revision();
      const beganMs = performance.now();
      const waits = await Promise.all(
        Array.from({ length: scaled(CONNECTIONS, scale) }, async () => {
          const reply = await client.post(read, WAIT_MS_MAX);
          return reply?.status === 200 ? performance.now() - beganMs : WAIT_MS_MAX;
        }),
      );
      const puts = (await revision()) - revisionBefore;
      check('the load still runs', load.isRunning, true);
      return {
        failed: waits.filter((ms) => ms >= WAIT_MS_MAX).length,
        late: waits.filter((ms) => ms > ATTEMPT_MS).length,
        median: median(waits),
        longest: Math.max(...waits),
        puts: (1000 * puts) / (performance.now() - beganMs),
      };
    } finally {
      client.close();
      await load.stop('SIGKILL');
    }
  },
};
