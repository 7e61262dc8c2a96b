// Sends random bytes and non-Latin text through each way in and out of our etcdctl and of Go's.
// Each has its own member, and both must print the same and leave the same store.
import { expect, it, onTestFinished } from 'vitest';
import { type CtlInput, escaped, OUR_CTL, pairsOf, startCtl, utf8 } from '../support/ctl-bytes.ts';
import { referenceProgram } from '../support/go-programs.mjs';
import { startEtcd } from '../support/kit.ts';
import { Prng } from './random.ts';

const GO_CTL = [await referenceProgram('etcdctl')];
const SEED = Number(process.env['SEED'] ?? 1);
/** Among them are characters that end in the bytes A0 and 85, and ones that some trims remove. */
const CHARACTERS = [...'àР你Åх🏠é\ufeff\ufffd\u0085\u00a0\u3000'].map(utf8);

/** A word without the bytes that end or quote one. */
function wordOf(random: Prng, isText: boolean): string {
  const part = (): string =>
    isText || random.chance(30)
      ? random.pick(CHARACTERS)
      : String.fromCharCode(random.pick([0x80, 0x85, 0xa0, 0xff, 0x80 + random.below(0x80)]));
  return `w${Array.from({ length: 1 + random.below(4) }, part).join('')}`;
}

function anyBytes(random: Prng, min: number): string {
  return String.fromCharCode(...Array.from({ length: 40 }, () => min + random.below(256 - min)));
}

async function sideOf(ctl: readonly string[]) {
  const [etcd, mirror] = [await startEtcd(), await startEtcd()];
  onTestFinished(async () => void (await Promise.all([etcd.close(), mirror.close()])));
  const flags = [`--endpoints=${etcd.clientUrls[0]}`, '--command-timeout=30s'];
  const start = (words: readonly string[], input?: CtlInput, program = ctl) =>
    startCtl([...program, ...flags, ...words], input);
  return { client: etcd.client, mirror, start };
}

it.each([
  ['non-Latin text', SEED, true],
  ['arbitrary bytes', SEED + 1, false],
])("etcdctl keeps %s as Go's does", async (_name, seed, isText) => {
  const random = new Prng(seed);
  const word = (): string => wordOf(random, isText);
  const sides = [await sideOf(OUR_CTL), await sideOf(GO_CTL)] as const;
  const [ours, go] = sides;
  const both = async (words: readonly string[], input?: CtlInput): Promise<string> => {
    const [mine, theirs] = await Promise.all(sides.map(({ start }) => start(words, input).ended));
    const what = JSON.stringify([words, input, mine?.err, theirs?.err]);
    if (input?.until === undefined) expect([mine?.code, theirs?.code], what).toEqual([0, 0]);
    const [out, expected] = [mine, theirs].map((one) =>
      one?.out.replace(/\/[0-9a-f]{8,}\n|^"(ClusterID|MemberID)".*|remaining\(\d+s\)/gm, '\n'),
    );
    expect(out, what).toBe(expected);
    expect(out, what).toContain(input?.until ?? '');
    return out ?? '';
  };

  const folder = `${word()}/`;
  const key = folder + word();
  const value = `v${anyBytes(random, 1)}`;
  await both(['put', key, value]);
  await both(['put', `${folder}input/${word()}`], { stdin: anyBytes(random, 0) });
  const puts = Array.from({ length: 60 }, (_, i) => [
    `put ${folder}${i}a${word()} ${word()}`,
    `put '${folder}${i}b ${word()}' '${word()} '`,
  ]).flat();
  const quoted = `put "${escaped(folder + anyBytes(random, 0))}" "${escaped(anyBytes(random, 0))}"`;
  const compare = `value("${escaped(key)}") = "${escaped(value)}"`;
  const requests = [
    ...puts,
    quoted,
    `put "${utf8('città')}" "${utf8('你')}"`,
    `get "${escaped(key)}"`,
  ];
  const stdin = `${compare}\n\n${requests.join('\n')}\n\n\n`;
  expect(await both(['txn'], { stdin })).toMatch(/^SUCCESS/);
  expect(await pairsOf(ours.client)).toEqual(await pairsOf(go.client));

  expect(await both(['get', key])).toBe(`${key}\n${value}\n`);
  await both(['get', folder, `${folder}\xff`, '--hex']);
  await both(['get', folder, '--prefix', '-w=fields']);
  await both(['get', folder, '--from-key', '--print-value-only']);
  await both(['get', folder, '--prefix', '--keys-only', '--stream']);
  // These formats include the member's ID, so both programs read from the same member.
  for (const format of ['json', 'protobuf']) {
    const words = ['get', folder, '--prefix', `-w=${format}`];
    const { out } = await ours.start(words, {}, GO_CTL).ended;
    expect(await ours.start(words).ended, format).toMatchObject({ code: 0, out });
  }
  const until = `${value}\n`;
  await both(['watch', '--rev=1', key], { until });
  await both(['watch', '--rev=1'], { until, env: [`ETCDCTL_WATCH_KEY=${key}`] });
  const range = [`ETCDCTL_WATCH_KEY=${key}`, `ETCDCTL_WATCH_RANGE_END=${key}\x01`];
  await both(['watch', '--rev=1'], { until, env: range });
  const printing = ['sh', '-c', 'printf "%s %s done\\n" "$ETCD_WATCH_KEY" "$ETCD_WATCH_VALUE"'];
  await both(['watch', '--rev=1', key, '--', ...printing], { until: '" done\n' });
  await both(['watch', '-i'], { until, stdin: `watch ${key} --rev=1\n` });
  await both(['role', 'add', utf8('роль')]);
  await both(['role', 'grant-permission', utf8('роль'), 'read', folder, key]);
  await both(['role', 'get', utf8('роль')]);
  await both(['role', 'revoke-permission', utf8('роль'), folder, key]);
  const leased = `leased/${word()}`;
  for (const { client } of sides) await client.rpc.leaseGrant({ id: 7n, ttl: 600 });
  await both(['put', leased, word(), '--lease=7']);
  expect(await both(['lease', 'timetolive', '7', '--keys'])).toContain(leased);
  await both(['lock', word()], { until: '\n\n' });
  await both(['elect', word(), value], { until });

  const prefixes = [`--prefix=${folder}`, `--dest-prefix=${word()}`];
  const count = [...(await pairsOf(go.client)).keys()].filter((one) =>
    one.startsWith(folder),
  ).length;
  for (const { start, mirror } of sides) {
    const { child } = start(['make-mirror', ...prefixes, `${mirror.clientUrls[0]}`]);
    await expect.poll(() => mirror.client.count({ prefix: '' }), { timeout: 20_000 }).toBe(count);
    child.kill();
  }
  expect(await pairsOf(ours.mirror.client)).toEqual(await pairsOf(go.mirror.client));

  // Go's etcdctl lacks these commands.
  const own = async (...words: string[]): Promise<string> => (await ours.start(words).ended).out;
  expect(await own('ls', folder)).toContain(`${key}\n`);
  expect(await own('history', key)).toBe(`2 PUT\n${value}\n`);
  expect(await own('diff', '1', '2', folder)).toContain(`${key}\n+v`);
  expect(JSON.parse(await own('du', folder, '-w=json')).total.keys).toBe(count);
  const exported = await own('export', folder);
  expect(await own('del', '--prefix', folder)).toBe(`${count}\n`);
  await ours.start(['import'], { stdin: exported }).ended;
  expect(await pairsOf(ours.client)).toEqual(await pairsOf(go.client));

  expect(await both(['del', key, '--prev-kv'])).toBe(`1\n${key}\n${value}\n`);
  await both(['del', '--range', `${folder}1a${word()}`, `${folder}2a${word()}`]);
  const deletions = Array.from(
    { length: 30 },
    (_, i) => `del --prefix ${folder}${i + 30}a${word()}`,
  );
  await both(['txn'], { stdin: `\n${deletions.join('\n')}\n\n\n` });
  expect(await pairsOf(ours.client)).toEqual(await pairsOf(go.client));
});
