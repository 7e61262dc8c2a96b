import { simulate } from 'etcd-node';
import * as etcd3 from 'etcd3';

async function candidate({ name, clock, signal, state, log, fail }) {
  const election = new etcd3.Etcd3({ hosts: 'etcd.invalid:2379' }).election('scheduler', 5);
  while (!signal.aborted) {
    const campaign = election.campaign(name);
    await new Promise((resolve) => {
      campaign.on('error', resolve);
      campaign.on('elected', () => {
        log('is elected');
        if (state.size > 0) fail(`two leaders: ${[...state]} and ${name}`);
        state.add(name);
        clock.sleep('10s').then(resolve);
      });
    });
    state.delete(name);
    await campaign.resign().catch(() => log('could not resign'));
    await clock.sleep('1s');
  }
}

await simulate({
  etcd3,
  duration: '1m',
  faults: ['worker-partition'],
  setup: () => new Set(),
  workers: [candidate, candidate],
});
