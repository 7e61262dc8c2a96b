/** Loads the v2 store from rows, and moves it into and out of Raft snapshots. */

import type { Rows, RuntimePorts } from '../base/ports.ts';
import type { Index } from '../base/types.ts';
import type { V2Backend } from '../replica/apply/v2-port.ts';
import { v2Limits } from './limits.ts';
import type { Recorded } from './store/history.ts';
import { type RowReader, readRows } from './store/rows.ts';
import { restoreRows, snapshotText } from './store/snapshot.ts';
import { type Contents, Store } from './store/store.ts';
import { Tree } from './store/tree.ts';

export const v2Backend: V2Backend = {
  async open(rows, applied, { clock, yieldToLoop }) {
    return new Store(rows, await load(rows, applied, yieldToLoop), () => clock.now());
  },

  async restore(rows, snapshot, yieldToLoop) {
    for (const _ of restoreRows(rows, snapshot)) await yieldToLoop();
  },

  async save(view, members, yieldToLoop) {
    const contents = await load(view, Number.POSITIVE_INFINITY, yieldToLoop);
    const chunks: Buffer[] = [];
    let text = '';
    for (const part of snapshotText(contents, members)) {
      text += part;
      if (text.length < v2Limits.chunkBytes) continue;
      chunks.push(Buffer.from(text));
      text = '';
      await yieldToLoop();
    }
    return Buffer.concat([...chunks, Buffer.from(text)]);
  },
};

/**
 * Loads the v2 store from the backend's rows. If entries were applied but no v2 rows exist, the
 * backend came from a backup or from a server that skipped v2 entries. v2 data may then be missing,
 * so the store is marked incomplete.
 */
async function load(
  rows: Pick<Rows, 'walk'>,
  applied: Index,
  yieldToLoop: RuntimePorts['yieldToLoop'],
): Promise<Contents> {
  const tree = new Tree();
  const events: Recorded[] = [];
  const reader: RowReader = {
    node: (node) => tree.set(node),
    event: (event, bytes) => events.push({ event, bytes }),
  };
  const meta = applied === 0 ? null : await readRows(rows, reader, yieldToLoop);
  return { tree, events, ...(meta ?? { index: 0, historyStart: 1, missedUpTo: applied }) };
}
