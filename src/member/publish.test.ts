import { expect, it } from 'vitest';
import { LoneReplica } from '../../test/support/lone-replica.ts';
import { pause } from '../base/ports.ts';
import { publish } from './publish.ts';

it("publishing a member's attributes is retried if the first proposal never resolves", async () => {
  const { replica, clock } = await LoneReplica.start();
  let attempts = 0;
  const clusterVersion = {
    // The first entry arrives inside a snapshot, so its proposal never resolves.
    publish: () => (++attempts === 1 ? new Promise<void>(() => {}) : Promise.resolve()),
    publishForm: async () => 'v3' as const,
    decide: () => Promise.resolve(),
  };
  const urls = ['http://127.0.0.1:2379'];
  const published = publish({ replica, clock }, clusterVersion, { name: 'one' }, urls);
  await clock.settle();
  // The member serves no clients until it has published.
  await clock.advance(1500);
  expect(attempts).toBe(2);
  await published;
});

it.each(['publishForm', 'publish'])(
  "publishing a member's attributes succeeds even if every %s() call outlasts the retry interval",
  async (slow) => {
    const { replica, clock } = await LoneReplica.start();
    const clusterVersion = {
      publishForm: async () => 'v3' as const,
      publish: async () => {},
      decide: async () => {},
      [slow]: () => pause(clock, 1500, replica.stopping).then(() => 'v3'),
    };
    let isPublished = false;
    void publish({ replica, clock }, clusterVersion, { name: 'one' }, []).then(() => {
      isPublished = true;
    });
    await clock.settle();
    await clock.advance(3000);
    expect(isPublished).toBe(true);
  },
);
