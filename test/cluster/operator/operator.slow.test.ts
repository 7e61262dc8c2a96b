// A few seeds of the random operator, and programs with planted faults that it must not pass.
// Expects a fresh build.
import { describe, it } from 'vitest';
import type { Product } from './hosts.ts';
import { failureOf, judge } from './judge.ts';
import { GO, productOf } from './products.ts';
import { MISTAKEN, OTHERS, REUSED_HOST, SECOND_RECOVERY } from './seeds.ts';
import { planOf, type Sequence, type Step, sequenceOf } from './sequence.ts';

/** Shrinking a sequence that fails takes many runs. */
const PATIENT = { timeout: 1_200_000 };
const OURS = productOf();

describe('a cluster serves, and keeps its writes and its lock,', PATIENT, () => {
  it.for([
    ['after a second recovery from lost quorum', SECOND_RECOVERY] as const,
    [
      "after a restore on one host, beside an unrelated etcd on a former peer's",
      REUSED_HOST,
    ] as const,
    ...OTHERS.map((seed) => [`through the procedures of seed ${seed}`, seed] as const),
  ])('%s', async ([, seed], { expect }) => {
    expect(await failureOf(`Seed ${seed}`, sequenceOf(seed, 'sound'), OURS, GO)).toBeNull();
  });
});

describe.concurrent('no write is lost, and no lock is granted twice,', PATIENT, () => {
  it.for(MISTAKEN)('after %s', async ([, seed], { expect }) => {
    expect(await failureOf(`Seed ${seed}`, sequenceOf(seed, 'mistake'), OURS, GO)).toBeNull();
  });
});

describe.concurrent('the operator', PATIENT, () => {
  const PLAIN = { isSecure: false, hasWalDir: false, hasShortLog: false, hasExtJoin: false };
  const RESTART: Step = { procedure: 'restart a member', seed: 1 };
  const BACKUP: Step = { procedure: 'take a backup', seed: 1 };

  /** These steps on a cluster of one member. */
  function alone(...steps: Step[]): Sequence {
    for (let habits = 0; ; habits++) {
      const first = { procedure: 'bootstrap', seed: habits } as const;
      const sequence = { traits: { ...PLAIN, habits }, steps: [first, ...steps] };
      const starts = planOf(sequence)[0]?.commands.filter((command) => command.do === 'start');
      if (starts?.length === 1) return sequence;
    }
  }

  /** Go's etcd, which starts faster, behind a line of shell code. */
  const planted = (code: string): Product => ({
    ...GO,
    etcd: ['sh', '-c', `${code}; exec "$@"`, 'sh', ...GO.etcd],
  });
  const EMPTIES = planted('rm -rf data');
  const REFUSES = planted('[ ! -e data ] || { echo no second start >&2; exit 1; }');

  it('reports a refusal with its seed and the commands of the shortest sequence', async ({
    expect,
  }) => {
    const report = await failureOf('Seed 7', alone(BACKUP, RESTART, BACKUP), REFUSES, GO);
    expect(report).toMatch(/^Seed 7: outage/);
    expect(report?.match(/^## .*/gm)).toEqual(['## 0. bootstrap', '## 1. restart a member']);
    expect(report).toMatch(/^s1\$ kill -SIG/m);
    expect(report).toMatch(/in step 1: s1 has exited:\n +no second start/);
  });

  it("does not pass a sequence that Go's etcd fails too", async ({ expect }) => {
    expect((await judge(alone(RESTART), REFUSES, REFUSES)).kind).toBe('unsound');
  });

  it('finds an empty store in place of a full one', async ({ expect }) => {
    const { kind, finding } = await judge(alone(RESTART), EMPTIES, GO);
    expect(kind).toBe('harm');
    expect(finding?.text).toMatch(/^s1 (lacks all|grants the lock a second time)/);
  });

  it('finds a lock that is granted twice', async ({ expect }) => {
    const unlock = `${GO.etcdctl} "$1" del lock; exec ${GO.etcdctl} "$@"`;
    const product = { ...GO, etcdctl: ['sh', '-c', unlock, 'sh'] };
    const { finding } = await judge(alone(BACKUP), product, GO);
    expect(finding?.text).toBe('s1 grants the lock a second time');
  });

  it('finds a single lost write', async ({ expect }) => {
    const first = `$(${GO.etcdctl} "$1" get --prefix write/ --keys-only --limit=1)`;
    const lose = `${GO.etcdctl} "$1" del ${first}; exec ${GO.etcdctl} "$@"`;
    const product = { ...GO, etcdctl: ['sh', '-c', lose, 'sh'] };
    const { finding } = await judge(alone(BACKUP), product, GO);
    expect(finding?.text).toMatch(/^s1 lacks 1 of/);
  });

  it('allows a refusal after a mistake, but neither harm nor an earlier refusal', async ({
    expect,
  }) => {
    const mistaken: Step = {
      ...RESTART,
      mistake: 'force-new-cluster is given where it is not needed',
    };
    const verdicts = await Promise.all([
      judge(alone(mistaken), REFUSES, GO),
      judge(alone(mistaken), EMPTIES, GO),
      judge(alone(mistaken), planted('[ ! -e data ] || { rm -r data; exit 1; }'), GO),
      judge(alone(RESTART, mistaken), REFUSES, GO),
    ]);
    expect(verdicts.map(({ kind }) => kind)).toEqual(['passed', 'harm', 'harm', 'outage']);
  });
});
