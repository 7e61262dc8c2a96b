// What starts the executable gives a member the settings for which it would start a second time.
import { readFileSync } from 'node:fs';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { restartWithMemorySettings } from '../../packaging/executable/memory.ts';
import { memberEnvironment } from '../../src/kit/embed/program/program.ts';
import type { Lab } from '../../src/lab/cluster/lab.ts';
import { startProgram } from '../../src/lab/cluster/programs.ts';

type Env = NodeJS.ProcessEnv;

const DEFAULTS = { MALLOC_ARENA_MAX: '1', NODE_OPTIONS: '--max-semi-space-size=8' };
const OWN: readonly [given: Env, expected: Env][] = [
  [{}, DEFAULTS],
  [{ MALLOC_ARENA_MAX: '4' }, { ...DEFAULTS, MALLOC_ARENA_MAX: '4' }],
  [
    { NODE_OPTIONS: '--jitless' },
    { ...DEFAULTS, NODE_OPTIONS: `${DEFAULTS.NODE_OPTIONS} --jitless` },
  ],
  [
    { NODE_OPTIONS: '--max_semi_space_size=2' },
    { ...DEFAULTS, NODE_OPTIONS: '--max_semi_space_size=2' },
  ],
];

// The thread pool is a missing setting only on a large machine.
vi.mock('node:os', async (original) => ({ ...(await original()), availableParallelism: () => 8 }));

function setVariables(env: Env): void {
  for (const name of [...Object.keys(DEFAULTS), 'UV_THREADPOOL_SIZE']) vi.stubEnv(name, env[name]);
}

beforeEach(() => setVariables({}));
afterEach(() => void vi.unstubAllEnvs());

/** The variables of the executable's second start after one with `env`, if it makes one. */
function secondStart(env: Env): Env | undefined {
  setVariables(env);
  using execve = vi.spyOn(process as Required<typeof process>, 'execve');
  execve.mockImplementation(() => undefined as never);
  restartWithMemorySettings([]);
  return execve.mock.calls[0]?.[2];
}

async function inLab(name: 'etcd1' | 'pg1'): Promise<Env> {
  const start = vi.fn();
  const lab = {
    ...{ nodes: ['pg1'], etcd: ['etcd'], folder: 'lab', user: null, end: new AbortController() },
    links: { memberFile: () => 'etcd1.yml', envOf: () => ({}) },
    processes: { has: () => false, start },
    watchdogs: { attach: () => undefined },
  };
  await startProgram(lab as unknown as Lab, name);
  return start.mock.calls[0]?.[2].env;
}

function inKit(isEtcdNode: boolean): Env {
  return memberEnvironment({ path: 'etcd', isEtcdNode, experimental: new Set() });
}

describe.runIf(process.platform === 'linux')('the second start', () => {
  it.each(OWN)('adds what %o lacks', (given, expected) => {
    expect(secondStart(given)).toMatchObject({ ...expected, UV_THREADPOOL_SIZE: '16' });
  });

  it.each(['etcd.service', 'debian/preinst'])('is not needed in the unit of %s', (file) => {
    const lines = readFileSync(`packaging/${file}`, 'utf8').match(/(?<=^Environment=).*/gm) ?? [];
    const words = lines.flatMap((line) => line.split(' '));
    const unit: Env = Object.fromEntries(words.map((word) => word.split(/=(.*)/, 2)));
    expect(unit).toMatchObject(DEFAULTS);
    expect(secondStart(unit)).toBeUndefined();
    // A drop-in replaces the whole variable.
    expect(secondStart({ ...unit, NODE_OPTIONS: '--jitless' })).toMatchObject({
      NODE_OPTIONS: `${DEFAULTS.NODE_OPTIONS} --jitless`,
    });
  });

  it.each(OWN)('is not needed in the lab and the kit, which keep %o', async (given, expected) => {
    setVariables(given);
    for (const env of [await inLab('etcd1'), inKit(true)]) {
      expect(env).toMatchObject(expected);
      expect(secondStart(env)).toBeUndefined();
    }
  });
});

it("the settings reach neither Patroni, nor the kit's other etcd, nor the caller", async () => {
  await inLab('etcd1');
  inKit(true);
  for (const env of [await inLab('pg1'), inKit(false), process.env]) {
    expect(Object.keys(DEFAULTS).filter((name) => name in env)).toEqual([]);
  }
});
