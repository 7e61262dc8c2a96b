// No option of startEtcd is accepted and then silently ignored.
import { mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { flagNames, settingName, specOf } from '../../src/config/flags.ts';
import { type EtcdOptions, startCluster, startEtcd, ValueError } from '../../src/index.ts';
import { warnOfIgnoredOptions } from '../../src/kit/embed/ignored-options.ts';
import { planOf } from '../../src/kit/embed/options.ts';
import { test } from '../../src/vitest.ts';

const SOURCES = join(import.meta.dirname, '../../src');

function warnings(): () => string {
  const emit = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => emit.mockRestore());
  return () => emit.mock.calls.map(([text]) => text).join('\n');
}

/** The code of `file` and of all that it imports, without comments, by path. */
function codeFrom(file: string, found = new Map<string, string>()): Map<string, string> {
  const code = readFileSync(file, 'utf8').replace(/^\s*(\/\/|\/?\*).*/gm, '');
  found.set(file, code);
  for (const [, path = ''] of code.matchAll(/'(\.[\w./-]*\.ts)'/g)) {
    if (!found.has(join(file, '..', path))) codeFrom(join(file, '..', path), found);
  }
  return found;
}

it('uses every flag in the code of an embedded member, or warns that it does not', () => {
  const files = [...codeFrom(join(SOURCES, 'kit/embed/member.ts'))];
  const onlyChecks = (path: string) => /(config.[\w-]+|embed.[\w-]*options)\.ts$/.test(path);
  const all = files.map(([, code]) => code).join('');
  let used = files.flatMap(([path, code]) => (onlyChecks(path) ? [] : code)).join('');
  // The rest of config/ parses, validates and logs settings, which is no effect.
  for (const name of ['effective', 'compactionOf', 'retentionNanoseconds', 'logSettings']) {
    if (used.includes(`${name}(`)) used += RegExp(`function ${name}\\(.*?\\n}`, 's').exec(all)?.[0];
  }
  const warned = warnings();
  const unused = flagNames
    .filter((flag) => !specOf(flag).fileOnly && flag !== 'config-file')
    .map(settingName)
    .filter((name) => !RegExp(`\\b${name}\\b`).test(used));
  expect(unused).toContain('enablePprof');
  for (const name of unused) warnOfIgnoredOptions(planOf({ [name]: '77s' }));
  expect(unused.filter((name) => !warned().includes(`option ${name} has no effect`))).toEqual([]);
});

const logger = { debug() {}, info() {}, warn() {}, error() {}, fatal() {} };

it.each<[EtcdOptions, string]>([
  [{ socketReusePort: true }, 'socketReusePort has no effect in etcd-node'],
  [{ logger, logOutputs: ['stdout'] }, 'logOutputs has no effect together with logger'],
  [{ log: 'fatal', logLevel: 'debug' }, 'logLevel has no effect together with log'],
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

  it.each<[EtcdOptions, RegExp, RegExp]>([
    [{}, /"level":"info"/, /"level":"debug"/],
    [{ logLevel: 'warn', unsafeNoFsync: true }, /"level":"warn"/, /"level":"info"/],
    [{ logFormat: 'console' }, /\tinfo\t/, /"level"/],
  ])(
    'set the level and format of the lines in the logOutputs file (options: %j)',
    async (options, present, absent) => {
      const file = newFile();
      await (await startEtcd({ ...options, logOutputs: [file] })).close();
      expect(readFileSync(file, 'utf8')).toMatch(present);
      expect(readFileSync(file, 'utf8')).not.toMatch(absent);
    },
  );

  it('rotate the log file when it reaches its maximum size', async () => {
    const file = newFile();
    writeFileSync(file, '\n'.repeat(2 ** 20 - 10));
    const rotation = { enableLogRotation: true, logRotationConfigJson: '{"maxsize":1}' };
    await (await startEtcd({ ...rotation, logOutputs: [file] })).close();
    expect(readdirSync(join(file, '..'))).toHaveLength(2);
  });

  it('refuse an output that cannot be opened', async () => {
    await expect(startEtcd({ logOutputs: [join(newFile(), 'x')] })).rejects.toThrow(ValueError);
  });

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

describe('a duration as text', () => {
  it('is accepted by exactly the options whose type allows it', () => {
    for (const flag of flagNames.filter((name) => typeof specOf(name).default === 'number')) {
      const name = settingName(flag);
      const isTyped = /(Interval|Timeout|Time|Duration|Ttl)$/.test(name);
      const number = name === 'authTokenTtl' ? 3600 : 3_600_000;
      expect(planOf({ [name]: '1h' }).settings).toHaveProperty(name, isTyped ? number : '1h');
    }
  });

  test.extend({ etcdOptions: { time: 'manual', auth: true, authTokenTtl: '1h' } })(
    'sets authTokenTtl, so that "1h" expires a token after one idle hour',
    async ({ etcd, client }) => {
      const refusedAfter = async (idle: string): Promise<number> => {
        await client.get('a');
        await etcd.advance(idle);
        await client.get('a');
        return etcd.calls({ outcome: 'UNAUTHENTICATED' }).length;
      };
      expect([await refusedAfter('59m'), await refusedAfter('61m')]).toEqual([0, 1]);
    },
  );

  it.each([
    [{ extScrubInterval: '1d' }, "option extScrubInterval needs a duration such as '30s'"],
    [{ electionTimeout: '-1s' }, "option electionTimeout needs a duration such as '30s'"],
    [{ authTokenTtl: '1.5s' }, 'option authTokenTtl must be a whole number of seconds, not 1.5s'],
  ])('is rejected with an explanation if it is invalid, as in %j', async (options, text) => {
    await expect(startEtcd(options)).rejects.toThrow(text);
    await expect(startCluster(1, options)).rejects.toThrow(text);
  });
});
