/** Makes each fault a row. A round has a process and namespaces of its own, so several can run. */

import { fileURLToPath } from 'node:url';
import { CACHE } from '../../test/support/cache.mjs';
import { run } from '../processes.ts';
import type { Row } from '../row.ts';
import { otherSide } from '../sides.ts';
import { FAULTS } from './faults.ts';
import type { Round } from './round.ts';

const isRoot = process.getuid?.() === 0;
const UNSHARE = [
  ...['unshare', '--net', '--pid', '--mount-proc', '--kill-child'],
  ...(isRoot ? [] : ['--map-root-user']),
];

export const MATRIX: readonly Row[] = FAULTS.map(({ name, title, besideGo, isHeavy }) => ({
  name,
  group: 'faults',
  isLight: !isHeavy,
  title: () => title,
  async measure({ side, cluster: { directory }, logs }) {
    const peers = besideGo ? Array(2).fill(await otherSide('etcd', '')) : [];
    const round: Round = { side, peers, directory, isRoot, logs };
    const script = fileURLToPath(new URL('fault-process.mjs', import.meta.url));
    const command = [...UNSHARE, process.execPath, script, name, JSON.stringify(round)];
    const { output } = await run(command, { CLUSTER_NET: 'own', ETCD_TEST_CACHE: CACHE });
    const { figures, failure } = JSON.parse(output);
    if (failure !== undefined) throw new Error(failure);
    return figures;
  },
}));
