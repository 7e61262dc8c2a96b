// What a snapshot has replaced must be freed: the key index and the cache of the backend's records
// are most of a member's memory. The members are complete, because any part could keep a reference.
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { expect, it, onTestFinished, vi } from 'vitest';
import { startCluster } from '../../../test/support/kit.ts';
import { must } from '../../base/assert.ts';
import { MemoryDataDir } from '../../member/memory-data-dir.ts';
import { IndexBuilder } from '../../mvcc/build-index.ts';
import { Replica } from '../replica.ts';

setFlagsFromString('--expose-gc');
const collectGarbage: () => void = runInNewContext('gc');

type Watched = Record<string, WeakRef<object>>;

/** Returns the names of the objects that survive a garbage collection. */
function survivors(watched: Watched): string[] {
  collectGarbage();
  return Object.keys(watched).filter((name) => watched[name]?.deref() !== undefined);
}

function watchState(replica: Replica): Watched {
  const state = replica.view();
  const { store, rows, lessor } = state;
  return {
    state: new WeakRef(state),
    store: new WeakRef(store),
    rows: new WeakRef(rows),
    lessor: new WeakRef(lessor),
  };
}

async function startThree() {
  const start = vi.spyOn(Replica.prototype, 'start');
  onTestFinished(() => start.mockRestore());
  const cluster = await startCluster(3, { time: 'manual', snapshotCatchupEntries: 1 });
  onTestFinished(() => cluster.close());
  await cluster.advance('5s');
  const leader = await cluster.leader();
  const [cut = '', other = ''] = cluster.names.filter((name) => name !== leader.name);
  const replicas = start.mock.contexts as Replica[];
  const follower = must(
    replicas.find((one) => one.view().members.get(one.memberId)?.name === cut),
    'the follower was started',
  );
  /** Lets the follower fall so far behind that it needs a snapshot, and then catch up. */
  const sendSnapshot = async (): Promise<void> => {
    cluster.partition([cut], [leader.name, other]);
    await Promise.all(Array.from({ length: 200 }, () => leader.client.put('k', 'v')));
    cluster.heal();
    // The leader keeps its log for 30 s after a snapshot, and would not send another until then.
    await cluster.advance('35s');
    await cluster.member(cut).client.get('k');
  };
  return { follower, sendSnapshot };
}

it('a state machine is garbage-collected after a snapshot replaces it', async () => {
  const { follower, sendSnapshot } = await startThree();
  for (const origin of ['the start', 'the first snapshot']) {
    const watched = watchState(follower);
    await sendSnapshot();
    await expect.poll(() => survivors(watched), { message: `from ${origin}` }).toEqual([]);
  }
});

it('a key index that was built before startup is garbage-collected after a snapshot replaces it', async () => {
  const trees: WeakRef<object>[] = [];
  const { reopen } = MemoryDataDir.prototype;
  const spy = vi.spyOn(MemoryDataDir.prototype, 'reopen');
  onTestFinished(() => spy.mockRestore());
  spy.mockImplementation(function (this: MemoryDataDir) {
    const index = new IndexBuilder();
    trees.push(new WeakRef(index.tree));
    return { ...reopen.call(this), index };
  });
  const { sendSnapshot } = await startThree();
  // The spy has recorded the results, which refer to the key indexes.
  spy.mockClear();
  await sendSnapshot();
  // The two other members still use theirs.
  await expect.poll(() => survivors(Object.fromEntries(trees.entries()))).toHaveLength(2);
});
