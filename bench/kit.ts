// `node bench/kit.ts`, on the pinned Node: what the kit's strict defaults cost, and how long the tests
// of wrong and right services take, beside Go's etcd in the same run. It prints `results/kit.md`.

import { type ClusterOptions, connect, startCluster } from '../src/index.ts';
import { SERVICES, type Service } from '../test/kit/services.ts';
import { REFERENCE_VERSION, referenceProgram } from '../test/support/go-programs.mjs';
import { freeAddresses } from '../test/support/member-flags.ts';
import { ProcessCluster } from '../test/support/process-cluster.ts';
import { SUITE_TESTS, secondsOfSuite } from './kit-suite.ts';

const ROUNDS = 3;
const SUITE_ROUNDS = 5;
const PUTS = 1000;
const EVENTS = 300;
const LATE_MS = 20;
const BURSTS = 40;

interface Three extends AsyncDisposable {
  readonly leader: string;
  readonly follower: string;
}

const go = await referenceProgram('etcd');

async function embedded(options: ClusterOptions): Promise<Three> {
  const cluster = await startCluster(3, { ...options, program: '' });
  return {
    leader: (await cluster.leader()).clientUrls.join(),
    follower: (await cluster.follower()).clientUrls.join(),
    [Symbol.asyncDispose]: () => cluster.close(),
  };
}

/** Clients reach these members directly, because the kit's proxies would slow them down. */
async function processes(): Promise<Three> {
  const cluster = await ProcessCluster.of(await freeAddresses(3), { command: [go] }).start();
  const leader = await cluster.leader();
  const follower = String(cluster.followersOf(leader)[0]?.url);
  return { leader: leader.url, follower, [Symbol.asyncDispose]: () => cluster.close() };
}

async function secondsOfPuts(url: string): Promise<number> {
  await using client = connect(url);
  await client.get('a');
  const startMs = performance.now();
  for (let i = 0; i < PUTS; i++) await client.put('a', '');
  return (performance.now() - startMs) / 1000;
}

/** Counts the events that come after their put's response, and those that come late. */
async function events(putUrl: string, watchUrl: string): Promise<[after: number, late: number]> {
  await using writer = connect(putUrl);
  await using other = connect(watchUrl);
  const watcher = (putUrl === watchUrl ? writer : other).watch('b');
  await watcher.ready();
  const delays: number[] = [];
  for (let i = 0; i < EVENTS; i++) {
    const heard = watcher.next().then(() => performance.now());
    await writer.put('b', '');
    const respondedMs = performance.now();
    delays.push((await heard) - respondedMs);
  }
  return [delays.filter((ms) => ms > 0).length, delays.filter((ms) => ms > LATE_MS).length];
}

async function reorderedBursts(url: string): Promise<number> {
  await using client = connect(url);
  await client.get('a');
  let count = 0;
  for (let i = 0; i < BURSTS; i++) {
    const puts = await Promise.all([...'12345'].map((name) => client.put(name, '')));
    if (puts.some(({ revision }, at) => revision < (puts[at - 1]?.revision ?? 0))) count++;
  }
  return count;
}

async function costsOf(start: () => Promise<Three>): Promise<number[]> {
  await using three = await start();
  const { leader, follower } = three;
  return [
    await secondsOfPuts(leader),
    await secondsOfPuts(follower),
    ...(await events(follower, follower)),
    (await events(leader, follower))[1],
    await reorderedBursts(follower),
  ];
}

function rangeOf(values: readonly number[]): string {
  const shown = (value: number): string =>
    Number.isInteger(value) ? `${value}` : value.toFixed(2);
  return [...new Set([Math.min(...values), Math.max(...values)].map(shown))].join('–');
}

async function costs(): Promise<string[]> {
  const sides = [() => embedded({}), () => embedded({ behaveAs: 'etcd-node' }), processes];
  const rounds: number[][][] = sides.map(() => []);
  for (let round = 0; round < ROUNDS; round++) {
    for (const [side, start] of sides.entries()) rounds[side]?.push(await costsOf(start));
  }
  const titles = [
    `${PUTS} puts in turn at the leader, in seconds`,
    'The same at a follower',
    `Events of ${EVENTS} that come after the put's response`,
    `Those that come over ${LATE_MS} ms after it`,
    'The same, with the put at the leader and the watch at a follower',
    `Bursts of five concurrent puts, of ${BURSTS}, that are reordered`,
  ];
  return titles.map((title, at) => {
    const cells = rounds.map((side) => rangeOf(side.map((figures) => figures[at] ?? Number.NaN)));
    return `| ${[title, ...cells].join(' | ')} |`;
  });
}

/** Returns the seconds that the test has taken. It throws if the verdict is not the expected one. */
async function timed({ does, error, test }: Service, program: string, isRight: boolean) {
  const startMs = performance.now();
  const verdict = await test(program, isRight).then(() => null, String);
  if (isRight ? verdict !== null : !error.test(verdict ?? '')) {
    throw new Error(
      `a service that ${does}, on ${program || 'the kit'}: ${verdict ?? 'it passed'}`,
    );
  }
  return (performance.now() - startMs) / 1000;
}

async function services(): Promise<string[]> {
  const rows: string[] = [];
  const sums = [0, 0, 0, 0];
  for (const service of SERVICES) {
    const seconds: number[] = [];
    for (const isRight of [false, true]) {
      for (const program of ['', go]) seconds.push(await timed(service, program, isRight));
    }
    for (const [at, value] of seconds.entries()) sums[at] = (sums[at] ?? 0) + value;
    const cells = [service.does, service.mistake, ...seconds.map((value) => value.toFixed(1))];
    rows.push(`| ${cells.join(' | ')} |`);
  }
  return [...rows, `| All | | ${sums.map((value) => value.toFixed(1)).join(' | ')} |`];
}

const lines = [
  '# The test kit beside etcd',
  '',
  `\`node bench/kit.ts\` wrote this page, on Node ${process.versions.node} and etcd ${REFERENCE_VERSION} with two cores. The kit's members are in memory, and etcd syncs to a disk.`,
  '',
  '## Costs of the strict defaults',
  '',
  `Each cell has the range of ${ROUNDS} rounds, each on a new cluster of three.`,
  '',
  "| | The default | `behaveAs: 'etcd-node'` | etcd |",
  '|---|---|---|---|',
  ...(await costs()),
  '',
  '## A parallel Go suite',
  '',
  `Each test starts a store, writes ten values, and reads them through a watch. As many run at a time as there are cores. Go's etcd does not sync here, and has an election timeout of 50 ms. Each cell has the range of ${SUITE_ROUNDS} rounds.`,
  '',
  "| | The kit | etcd's `embed` package | A process of etcd for each test |",
  '|---|---|---|---|',
  `| ${SUITE_TESTS} tests, in seconds | ${(await secondsOfSuite(go, SUITE_ROUNDS)).map(rangeOf).join(' | ')} |`,
  '',
  '## Wrong and right services',
  '',
  'Every wrong version failed its test, and every right one passed, on both servers. The figures are the seconds of one run, including the start of the members.',
  '',
  '| A service that | Its wrong version | Wrong: embedded | Wrong: etcd | Right: embedded | Right: etcd |',
  '|---|---|---|---|---|---|',
  ...(await services()),
];
process.stdout.write(`${lines.join('\n')}\n`);
