import { expect, it, vi } from 'vitest';
import { putRequest } from '../../../test/support/put-request.ts';
import { type ServiceOptions, startServices } from '../../../test/support/services.ts';
import { errors } from '../../base/errors.ts';
import { EMPTY_KEY, keyFromText } from '../../base/types.ts';
import { decodeWatchResponse, encodeWatchRequest } from '../../codec/gen/etcdserverpb.ts';

const RESTORED = { isRestored: () => true };

/** A store at revision 1, with a watch from `startRevision`. */
async function watching(startRevision: number, options: ServiceOptions) {
  const services = await startServices(options);
  const { input, output } = services.open('Watch', encodeWatchRequest, decodeWatchResponse);
  const flags = { progressNotify: false, prevKv: false, fragment: false };
  const value = { key: keyFromText('k'), rangeEnd: EMPTY_KEY, filters: [], watchId: 0, ...flags };
  input.message({ requestUnion: { case: 'createRequest', value: { ...value, startRevision } } });
  expect(output.take()).toMatchObject([{ created: true, canceled: false }]);
  const judge = async () => {
    await services.run(services.watch.tick(0));
    return output.take();
  };
  return { ...services, judge };
}

it('a watch that is ahead of a restored store is cancelled as compacted', async () => {
  const { judge, hub } = await watching(3, RESTORED);
  expect(await judge()).toMatchObject([{ canceled: true, compactRevision: 1 }]);
  expect(hub.watcherCount).toBe(0);
});

it.each([
  ['starts at the next revision', 2, RESTORED],
  ['starts at a revision that no store reaches', Number.MAX_SAFE_INTEGER, RESTORED],
  ['is ahead of a store that was not restored', 3, {}],
  ['is on a member that behaves as 3.7', 3, { ...RESTORED, settings: { extBehaveAs: '3.7' } }],
])('a watch that %s stays', async (_, startRevision, options) => {
  const { judge, hub } = await watching(startRevision, options);
  expect(await judge()).toEqual([]);
  expect(hub.watcherCount).toBe(1);
});

it('a watch that is only ahead of a lagging member stays', async () => {
  const { judge, hub, replica, kv } = await watching(3, RESTORED);
  vi.spyOn(replica, 'readBarrier').mockImplementationOnce(async () => {
    await kv.put(putRequest('other', 'v'));
  });
  expect(await judge()).toEqual([]);
  expect(hub.watcherCount).toBe(1);
});

it('a watch is judged later if the member has no quorum', async () => {
  const { judge, replica } = await watching(3, RESTORED);
  vi.spyOn(replica, 'readBarrier').mockRejectedValueOnce(errors.timeout);
  expect(await judge()).toEqual([]);
  expect(await judge()).toMatchObject([{ canceled: true }]);
});
