/**
 * The row for `etcdctl snapshot save` over a long link, from a member under a memory limit. A TUN
 * device delays the packets, so that TCP sees the round trip; the readers are not on that link. It
 * needs root, gcc and a kernel with BBR.
 */

import { statSync } from 'node:fs';
import { join } from 'node:path';
import { MemoryGroup } from '../test/server/clients/memory-group.ts';
import { referenceProgram } from '../test/support/go-programs.mjs';
import type { Program } from '../test/support/program.ts';
import { fill } from './light-loads.ts';
import { elapsedMs, launch, run } from './processes.ts';
import { check, type Figures, grouped, type Row, type Site, scaled } from './row.ts';

const KEYS = 100_000;
const VALUE_BYTES = 1000;
const ROUND_TRIP_MS = 20;
const MEMORY_MIB = 512;
/** These addresses exist only in the link's network namespace. Both lead to the member. */
const NEAR = '192.0.2.1';
const FAR = '192.0.2.2';
/** BBR paces its packets and CUBIC does not, so they need different amounts of queued data. */
const ALGORITHMS = ['cubic', 'bbr'];

export const REMOTE_BACKUP: Row = {
  name: 'remote-backup',
  group: 'operations',
  title: (scale) =>
    `${grouped(scaled(KEYS, scale))} keys of 1 KB over a round trip of ${ROUND_TRIP_MS} ms`,
  lines: ALGORITHMS.flatMap((name) => [
    { figure: `${name}.idle`, what: `\`snapshot save\` with ${name.toUpperCase()}, ms` },
    { figure: `${name}.busy`, what: 'the same beside 100 clients that read, ms' },
  ]),
  async measure(site) {
    const member = await site.cluster.start(1);
    await fill(member, scaled(KEYS, site.scale), VALUE_BYTES);
    await member.stop('SIGTERM');
    const group = new MemoryGroup(MEMORY_MIB);
    const programs: Program[] = [];
    try {
      return await measureOverLink(site, group, (command) => {
        const program = launch(command);
        programs.push(program);
        return program;
      });
    } finally {
      await Promise.all(programs.map((program) => program.stop('SIGKILL')));
      group.remove();
    }
  },
};

async function measureOverLink(
  { side, cluster: { directory }, tool, scale }: Site,
  group: MemoryGroup,
  start: (command: readonly string[]) => Program,
): Promise<Figures> {
  const linkProgram = join(directory, 'long-link');
  await run(['gcc', '-O2', '-o', linkProgram, join(import.meta.dirname, 'long-link.c')]);
  const link = start(['unshare', '--net', linkProgram, `${ROUND_TRIP_MS / 2}`]);
  await link.saw('ready');
  const inside = ['nsenter', '--net', `--target=${link.pid}`];
  const ip = (words: string): Promise<unknown> => run([...inside, 'ip', ...words.split(' ')]);
  await ip(`address add ${NEAR} dev long`);
  await ip('link set long up');
  await ip('link set lo up');
  await start([
    ...inside,
    ...group.within(side.server),
    `--data-dir=${join(directory, 'm0')}`,
    `--listen-client-urls=http://${NEAR}:2379`,
    `--advertise-client-urls=http://${NEAR}:2379`,
  ]).ready();

  const file = join(directory, 'backup.db');
  const etcdctl = [...inside, await referenceProgram('etcdctl'), `--endpoints=${FAR}:2379`];
  const figures: Figures = {};
  const saveWithEach = async (state: string): Promise<void> => {
    for (const name of ALGORITHMS) {
      await ip(`route replace ${FAR} dev long congctl ${name}`);
      figures[`${name}.${state}`] = await elapsedMs(() =>
        run([...etcdctl, 'snapshot', 'save', file]),
      );
      const hasAllValues = statSync(file).size > scaled(KEYS, scale) * VALUE_BYTES;
      check('the backup is as large as its values', hasAllValues, true);
    }
  };
  // The first backups warm the member up.
  await saveWithEach('idle');
  await saveWithEach('idle');
  const load = `--endpoints=${NEAR}:2379 --conns=10 --clients=100 range seed-key --total=10000000`;
  const readers = start([...inside, tool, ...load.split(' ')]);
  await saveWithEach('busy');
  check('the readers still run', readers.isRunning, true);
  return figures;
}
