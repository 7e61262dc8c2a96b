/** All rows, in the order of the report. */

import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { AGED } from './aged/rows.ts';
import { BUSY_TLS } from './busy-tls.ts';
import { DCS } from './dcs.ts';
import { DISCOVERY } from './discovery.ts';
import { FAR } from './far.ts';
import { MATRIX } from './faults/rows.ts';
import { FLEET } from './fleet.ts';
import { GATEWAY } from './gateway.ts';
import { HEARTBEAT } from './heartbeat.ts';
import { JOIN } from './join.ts';
import { LAB } from './lab.ts';
import { LOADS } from './loads.ts';
import { NEIGHBOUR } from './neighbour.ts';
import { OPERATIONS } from './operations.ts';
import { run } from './processes.ts';
import { PROGRESS } from './progress.ts';
import { REMOTE_BACKUP } from './remote-backup.ts';
import { REWIND } from './rewind.ts';
import { check, type Figures, GROUPS, type Row, type Site } from './row.ts';
import { rowOf } from './tool.ts';
import { V2 } from './v2.ts';

const KIT: Row = {
  name: 'kit',
  group: 'other',
  reference: 'none',
  title: () => 'CPU time',
  lines: [
    { figure: 'example', what: 'an expiry and a failover, in a new process, ms', limit: 1000 },
    { figure: 'start', what: '`startEtcd`, a put and `close`, warm, ms' },
    { figure: 'idle', what: 'a simulated minute of three idle members, warm, ms' },
    { figure: 'busy', what: 'the same with three puts a second and the default faults, ms' },
  ],
  measure: async (site) => ({
    ...(await expiryAndFailover(site)),
    ...(await inProcess('kit')(site)),
  }),
};

const CALL_LOG: Row = {
  name: 'call-log',
  group: 'other',
  reference: 'none',
  title: () => 'CPU time of a put in the test kit, with its client',
  lines: [
    { figure: 'off1', what: 'one caller, without the call log, µs' },
    { figure: 'share1', what: 'one caller, with the call log, % of that', limit: 110 },
    { figure: 'off50', what: '50 callers, without the call log, µs' },
    { figure: 'share50', what: '50 callers, with the call log, % of that', limit: 110 },
  ],
  measure: inProcess('call-log'),
};

function inProcess(row: string): Row['measure'] {
  return async ({ side: { build }, scale }) => {
    if (build === null) throw new Error('etcd has no test kit');
    const script = fileURLToPath(new URL('in-process.mjs', import.meta.url));
    return JSON.parse((await run([build.node, script, build.dist, String(scale), row])).output);
  };
}

/**
 * Expires a lease, replaces a leader, and counts all threads from after the import. It uses
 * no test runner, whose time would be included, and no fixture, which earlier releases lack.
 */
async function expiryAndFailover({ side: { build } }: Site): Promise<Figures> {
  if (build === null) throw new Error('etcd has no test kit');
  const entry = JSON.stringify(pathToFileURL(join(build.dist, 'index.mjs')));
  const source = `import { startCluster } from ${entry};
    const cpuBefore = process.cpuUsage();
    const cluster = await startCluster(3, { behaveAs: '3.7', time: 'manual' });
    const { client } = cluster;
    await client.put('service/a', '10.0.0.1', { lease: await client.lease(3600) });
    await cluster.advance('61m');
    console.log(await client.get('service/a'));
    const leader = await cluster.leader();
    await cluster.crash(leader.name);
    console.log((await cluster.leader()).name !== leader.name);
    // The client is only a probe, and earlier releases lack the option that says so.
    await cluster.close().catch((error) => {
      if (error.name !== 'UnhitFaultError') throw error;
    });
    console.log(JSON.stringify(process.cpuUsage(cpuBefore)));`;
  const { output } = await run([build.node, '--input-type=module', '--eval', source]);
  const lines = output.trim().split('\n');
  const { user, system } = JSON.parse(lines.pop() ?? '');
  check("the example's output", lines.join(' '), 'null true');
  return { example: (user + system) / 1000 };
}

export const ROWS: readonly Row[] = [
  ...LOADS.map(rowOf),
  ...OPERATIONS,
  ...AGED,
  HEARTBEAT,
  ...JOIN,
  ...FAR,
  NEIGHBOUR,
  ...MATRIX,
  ...DCS,
  BUSY_TLS,
  PROGRESS,
  FLEET,
  ...DISCOVERY,
  REMOTE_BACKUP,
  GATEWAY,
  ...V2,
  KIT,
  ...REWIND,
  CALL_LOG,
  LAB,
].sort((a, b) => GROUPS.indexOf(a.group) - GROUPS.indexOf(b.group));

/** The rows with these names, in these groups or else with these first words, in the order given. */
export function rowsNamed(names: readonly string[]): Row[] {
  const rows = names.flatMap((name) => {
    const exact = ROWS.filter((row) => row.name === name || row.group === name);
    const found = exact.length > 0 ? exact : ROWS.filter((row) => row.name.startsWith(`${name}-`));
    if (found.length === 0) throw new Error(`--rows: "${name}" is not a row or a group`);
    return found;
  });
  return [...new Set(rows)];
}
