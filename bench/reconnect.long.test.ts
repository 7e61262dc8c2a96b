import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { must } from '../src/base/assert.ts';
import { ecKeys } from '../test/support/certificates.ts';
import { OWN_DIST } from './options.ts';
import { issueCertificates } from './reconnect/members.ts';
import {
  runSeries,
  summaryTable,
  type TrialResult,
  trialRow,
  trialsTable,
} from './reconnect/series.ts';
import { EVENTS, type Event, type Outcome, runTrial } from './reconnect/trial.ts';
import { buildSide } from './sides.ts';

const directory = mkdtempSync(join(tmpdir(), 'etcd-bench-test-'));
afterAll(() => rmSync(directory, { recursive: true }));

describe('a trial of the reconnect benchmark', () => {
  const certificates = issueCertificates(directory, ecKeys);
  async function trial(event: Event, limitMs = 120_000): Promise<Outcome> {
    const side = await buildSide('etcd-node', OWN_DIST, process.execPath);
    return runTrial({ side, event, limitMs, nodes: 6, loopWaitMs: 500, certificates, directory });
  }

  it('reports recovery if all clients reconnect after all members restart', async () => {
    const outcome = await trial(must(EVENTS['restart-all'], 'the event'));
    expect(outcome).toMatchObject({ verdict: 'recovered', cutOff: 0 });
    expect(outcome.logins).toBeGreaterThan(0);
  });

  it('reports a failure if the members serve, but some nodes cannot log in', async () => {
    const outcome = await trial(async (leader) => {
      const token = await leader.rootToken();
      // The change of root's password invalidates the nodes' first token.
      for (const name of ['pg1', 'root']) {
        await leader.call('auth/user/changepw', { name, password: 'other' }, token);
      }
    }, 5000);
    expect(outcome.verdict).toBe('not recovered');
    expect(outcome.cutOff).toBeGreaterThanOrEqual(3);
  });

  it('reports a failure if a member does not come back', async () => {
    const outcome = await trial(async (_, [follower]) => follower?.stop('SIGKILL'), 4000);
    expect(outcome.verdict).toBe('not recovered');
  });

  it('counts a revoked lease as lost even if its client recovers', async () => {
    const outcome = await trial(async (leader) => {
      const token = await leader.rootToken();
      const { leases } = await leader.call('lease/leases', {}, token);
      await leader.call('lease/revoke', leases[0], token);
    });
    expect(outcome).toMatchObject({ verdict: 'recovered', leasesLost: 1 });
  });
});

it.each([
  [700, [300, 600, 1200]],
  [9000, [300, 600, 1200, 2400]],
  [100, [300, 150, 75]],
  [0, [300, 150, 75, 37]],
])(
  'the capacity search, if a cluster can serve %d clients, tries the client counts %j',
  async (capacity, expected) => {
    const tried: number[] = [];
    await runSeries({ first: 300, min: 30, max: 2400 }, async (nodes) => {
      tried.push(nodes);
      return nodes <= capacity;
    });
    expect(tried).toEqual(expected);
  },
);

describe("the reconnect benchmark's report", () => {
  const good: TrialResult = {
    side: 'etcd-node',
    event: 'restart-all',
    about: '',
    nodes: 300,
    verdict: 'recovered',
    seconds: 20,
    cutOff: 0,
    leasesLost: 0,
    demoted: 0,
    logins: 300,
    generatorCpu: 20,
    generatorLagMs: 50,
  };

  it.each<[Partial<TrialResult>, string]>([
    [{ nodes: 600 }, '600 or more (600 or more)'],
    [{ nodes: 600, leasesLost: 1 }, '600 or more (300)'],
    [{ nodes: 600, demoted: 1 }, '600 or more (300)'],
    [{ nodes: 600, verdict: 'not recovered' }, '300 (300)'],
    [{ nodes: 600, verdict: 'failed before the event' }, '300 (300)'],
    [{ verdict: 'not recovered' }, 'under 300 (under 300)'],
  ])(
    'combines a passed 300-node trial and a second trial with the result %j into the capacity "%s"',
    (other, cell) => {
      expect(summaryTable([good, { ...good, ...other }])).toContain(`| ${cell} |`);
    },
  );

  it('lists the newer of two releases first', () => {
    const results = ['etcd-node 0.9.0', 'etcd-node 0.10.0'].map((side) => ({ ...good, side }));
    expect(trialsTable(results)).toMatch(/0\.10\.0.*0\.9\.0/s);
  });

  it('marks a trial in which the load generator was the bottleneck', () => {
    expect(trialRow(good)).not.toContain('generator');
    expect(trialRow({ ...good, generatorCpu: 90 })).toContain('generator at its limit');
    expect(trialRow({ ...good, generatorLagMs: 900 })).toContain('generator at its limit');
  });
});
