import { expect, it, onTestFinished, vi } from 'vitest';
import { startEtcd } from '../../../test/support/kit.ts';
import { connect } from '../client.ts';

it('the client resumes a watch after too_many_pings, and pings half as often each time', async () => {
  // grpc-js logs each new interval.
  const logged = vi.spyOn(console, 'error').mockReturnValue();
  onTestFinished(() => logged.mockRestore());
  await using etcd = await startEtcd();
  await using client = connect(etcd.clientUrls, {
    keepAlive: { intervalMs: 20, timeoutMs: 60_000 },
  });
  const watch = client.watch('k');
  await watch.ready();
  const event = watch[Symbol.asyncIterator]().next();
  const watches = () => etcd.calls({ method: 'watch' }).length;
  await Promise.race([event, vi.waitUntil(() => watches() > 3, 20_000)]);
  await etcd.client.put('k', 'v');
  expect((await event).value).toMatchObject({ value: 'v' });
  const intervals = logged.mock.calls.join().match(/(?<=ping interval to )\d+/g);
  expect(intervals?.slice(0, 3)).toEqual(['40', '80', '160']);
});
