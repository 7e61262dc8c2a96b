// The rows of a deleted directory are staged while later entries are applied, and before a flush.
import { expect, it, onTestFinished } from 'vitest';
import { LoneReplica } from '../../../test/support/lone-replica.ts';
import { MemoryRows } from '../../../test/support/memory-rows.ts';
import type { Rows } from '../../base/ports.ts';
import { finish } from '../../base/steps.ts';
import type { RowKey } from '../../base/types.ts';
import { EMPTY_V2_REQUEST, encodeV2Request, type V2Request } from '../../codec/v2-request.ts';
import { v2Backend } from '../backend.ts';
import { v2Limits } from '../limits.ts';
import { Store } from './store.ts';
import { Tree } from './tree.ts';

const KEYS = 2000;
const set = (path: string, value = 'v'): V2Request => ({
  ...EMPTY_V2_REQUEST,
  method: 'PUT',
  path,
  value,
});
const DELETE: V2Request = { ...EMPTY_V2_REQUEST, method: 'DELETE', path: '/1/d', recursive: true };
const FILL = Array.from({ length: KEYS }, (_, i) => set(`/1/d/${i}`));

async function nodeRows(rows: Pick<Rows, 'scan'>): Promise<string[]> {
  const found = await rows.scan({ from: 'vn' as RowKey, to: 'vo' as RowKey, limit: 2 * KEYS });
  return found.map(({ key }) => key.slice(2));
}

function filledStore() {
  const rows = new MemoryRows();
  const contents = { tree: new Tree(), events: [], index: 0, historyStart: 1, missedUpTo: 0 };
  const store = new Store(rows, contents, () => 0);
  const apply = (request: V2Request) => finish(store.apply(request, 1));
  for (const request of FILL) apply(request);
  return { rows, store, apply };
}

it('a v2 delete removes its backend records immediately by default', async () => {
  const { rows, apply } = filledStore();
  apply(DELETE);
  expect(await nodeRows(rows)).toEqual([]);
});

it('a deferred v2 delete completes at once when the writes queued behind it exceed the byte limit', async () => {
  const { rows, store, apply } = filledStore();
  store.backlog.allow();
  apply(DELETE);
  expect(store.isEmpty).toBe(true);
  const half = 'x'.repeat(v2Limits.backlogBytesMax / 2);
  apply(set('/1/a', half));
  expect(await nodeRows(rows)).toHaveLength(KEYS + 1);
  apply(set('/1/a', half));
  expect(await nodeRows(rows)).toEqual(['/1/a']);
});

it('the v2 store completes later writes during a large delete, and flushes no partial state', async () => {
  const member = await LoneReplica.start({ v2: v2Backend });
  onTestFinished(() => member.close());
  const { replica, clock, engine } = member;
  const propose = (request: V2Request) =>
    replica.proposeEncoded('normal', (id) => encodeV2Request({ ...request, id }, 'private'));
  await member.whileRunning(Promise.all(FILL.map(propose)));
  await member.whileRunning(replica.flush());
  expect(await nodeRows(engine)).toHaveLength(KEYS + 1);

  clock.msPerLook = 1;
  const writes = Promise.all([propose(DELETE), propose(set('/1/d/1999')), member.put('v3')]);
  const flushed = writes.then(async () => {
    expect(member.state.v2?.backlog.isEmpty).toBe(false);
    await replica.flush();
    return nodeRows(engine);
  });
  expect(await member.whileRunning(flushed)).toEqual(['/1/d', '/1/d/1999']);
});
