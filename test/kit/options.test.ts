// How startEtcd reads its options. test/server/settings tests the effect of each server setting.
import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { flagNames, settingName, specOf } from '../../src/config/flags.ts';
import { type EtcdOptions, startCluster, startEtcd, ValueError } from '../../src/index.ts';
import { planOf } from '../../src/kit/embed/options.ts';

function warnings(): () => string {
  const emit = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => emit.mockRestore());
  return () => emit.mock.calls.map(([text]) => text).join('\n');
}

const logger = { debug() {}, info() {}, warn() {}, error() {}, fatal() {} };

it.each<[EtcdOptions, string]>([
  [{ socketReusePort: true }, 'socketReusePort has no effect in etcd-node'],
  [{ logger, logOutputs: ['stdout'] }, 'logOutputs has no effect together with logger'],
  [
    { logRotationConfigJson: '{}' },
    'logRotationConfigJson has no effect without enableLogRotation',
  ],
])(
  'startEtcd() warns only once that an option has no effect (options: %j)',
  async (options, text) => {
    const warned = warnings();
    for (const _ of [1, 2]) await (await startEtcd({ ...options, memory: true })).close();
    expect(warned()).toBe(`option ${text}`);
  },
);

describe('the log options', () => {
  const newFile = (): string => join(mkdtempSync(join(tmpdir(), 'log-')), 'etcd.log');

  it('refuse an output that cannot be opened', async () => {
    await expect(startEtcd({ logOutputs: [join(newFile(), 'x')] })).rejects.toThrow(ValueError);
  });

  it.each([{}, { log: 'info' }, { keepLog: true }])(
    "refuse etcd's logger: 'zap', and say what to do (other options: %j)",
    async (more) => {
      const options: object = { ...more, logger: 'zap' };
      await expect(startEtcd(options)).rejects.toThrow("not a string: remove it, and pass log: '");
    },
  );

  it.each([{}, { logOutputs: ['/dev/null'] }])(
    "make members' log lines available in serverLog() if keepLog is set (other options: %j)",
    async (more) => {
      await using cluster = await startCluster(2, { ...more, time: 'manual', keepLog: true });
      expect(cluster.serverLog().lines).toContainEqual(
        expect.stringMatching(/^m2 .*ready to serve/),
      );
    },
  );
});

describe('a short election timeout', () => {
  it('needs no heartbeat interval in a cluster', async () => {
    await using cluster = await startCluster(3, { electionTimeout: 200, time: 'manual' });
    await cluster.client.put('a', '1');
    expect(await cluster.dump()).toEqual({ a: '1' });
  });

  it('needs no heartbeat interval in a single member', async () => {
    await using etcd = await startEtcd({ electionTimeout: 200 });
    expect(await etcd.dump()).toEqual({});
  });

  it.each<[EtcdOptions, number | undefined]>([
    [{}, undefined],
    [{ electionTimeout: 500 }, undefined],
    [{ electionTimeout: 499 }, 49],
    [{ electionTimeout: '200ms' }, 20],
    [{ electionTimeout: 5 }, 1],
    [{ electionTimeout: 200, heartbeatInterval: 40 }, 40],
  ])('with the options %j, sets the heartbeat interval to %s', (options, heartbeatInterval) => {
    expect(planOf(options).settings.heartbeatInterval).toBe(heartbeatInterval);
  });

  it('is refused if the test also sets a heartbeat interval that is too long', async () => {
    const options = { electionTimeout: 200, heartbeatInterval: 100 };
    await expect(startEtcd(options)).rejects.toThrow('--heartbeat-interval[100ms]');
  });
});

describe('a duration as text', () => {
  it('is accepted by exactly the options whose type allows it', () => {
    for (const flag of flagNames.filter((name) => typeof specOf(name).default === 'number')) {
      if (flag === 'ext-order-seed') continue;
      const name = settingName(flag);
      const isTyped = /(Interval|Timeout|Time|Duration|Ttl)$/.test(name);
      const number = name === 'authTokenTtl' ? 3600 : 3_600_000;
      expect(planOf({ [name]: '1h' }).settings).toHaveProperty(name, isTyped ? number : '1h');
    }
  });

  it.each([
    [{ extScrubInterval: '1d' }, "option extScrubInterval needs a duration such as '30s'"],
    [{ electionTimeout: '-1s' }, "option electionTimeout needs a duration such as '30s'"],
    [{ authTokenTtl: '1.5s' }, 'option authTokenTtl must be a whole number of seconds, not 1.5s'],
  ])('is rejected with an explanation if it is invalid, as in %j', async (options, text) => {
    await expect(startEtcd(options)).rejects.toThrow(text);
    await expect(startCluster(1, options)).rejects.toThrow(text);
  });
});
