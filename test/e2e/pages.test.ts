// Runs the commands of README.md and docs/ verbatim, except for ports. All blocks of a page run in
// order in one shell, in a directory that looks like a built clone. Needs bash, curl and openssl.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, openSync, readdirSync, readFileSync, symlinkSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { builtRelease } from '../support/releases.mjs';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
/** Only against a hang: a page starts up to 200 programs, and CI runs other suites meanwhile. */
const PAGE_MS_MAX = 900_000;
const END_MS_MAX = 30_000;
const END_POLL_MS = 100;
const OUTPUT_LINES_SHOWN = 60;

/** Pages that need another etcd, or a runner of tests; their own tests run them. */
const ELSEWHERE = new Map([
  ['docs/control.md', 'test/e2e/serve.test.ts'],
  ['docs/migrating.md', 'test/cluster/takeover.test.ts'],
  ['docs/simulation.md', 'test/sim/guide.test.ts'],
  ['docs/testing.md', 'test/project/guide.test.ts'],
]);
/** Programs that not every machine has; without them their page is left out. */
const PROGRAMS = new Map([
  ['README.md', ['patroni']],
  ['docs/patroni-lab.md', ['patroni']],
]);
/** Pages whose sections are for a cluster in trouble, and the script that causes and checks it. */
const STATES = new Map([['docs/operating.md', 'test/e2e/operating-states.sh']]);

const pages = ['README.md', ...readdirSync(join(ROOT, 'docs')).map((name) => `docs/${name}`)];
const withCommands = pages.filter(
  (page) => page.endsWith('.md') && !ELSEWHERE.has(page) && scriptOf(page) !== '',
);

/** Done before these tests, by the build or by `.ci/run`. */
const DONE = /^npm ci && npm test.*$|^npm ci && npm run build && /gm;
/** A server or a lab that goes on, for which a reader takes another terminal. */
const IN_FOREGROUND =
  /^(?=(?:npm start|node dist\/etcd\.js(?! lab \w+ \w))\b(?:.*\\\n)*.*(?<![&\\])$)/gm;
/** A command that is meant to fail. */
const FAILING = /^(.*\S) +# exits with code (\d+)$/gm;
/** Ports that pages name, at whatever address. */
const PORT = /:(2?2379|2?2380|2381)\b/g;

const SURROUNDINGS = `
set -eu
PS4='+ $SECONDS s: '
unset NODE_EXTRA_CA_CERTS
export ETCDCTL_ENDPOINTS=127.0.0.1:2379 ETCDCTL_COMMAND_TIMEOUT=60s ETCDCTL_DIAL_TIMEOUT=60s
export ETCD_LISTEN_CLIENT_URLS=http://127.0.0.1:2379 ETCD_LISTEN_PEER_URLS=http://localhost:2380
export ETCD_ADVERTISE_CLIENT_URLS=$ETCD_LISTEN_CLIENT_URLS
export ETCD_INITIAL_ADVERTISE_PEER_URLS=$ETCD_LISTEN_PEER_URLS
export ETCD_INITIAL_CLUSTER=default=$ETCD_LISTEN_PEER_URLS
in_another_terminal() {
  case "$*" in
    *--listen-client-urls*) unset ETCD_LISTEN_CLIENT_URLS ETCD_ADVERTISE_CLIENT_URLS;;
  esac
  case "$*" in
    *--listen-peer-urls*)
      unset ETCD_LISTEN_PEER_URLS ETCD_INITIAL_ADVERTISE_PEER_URLS ETCD_INITIAL_CLUSTER;;
  esac
  local log=$(mktemp server-XXXXXX)
  "$@" >$log 2>&1 &
  until grep -qE 'ready to serve client requests|^Commands' $log; do
    kill -0 $! || { cat $log; exit 1; }
    sleep 0.1
  done
}
exits_with() {
  local code=0
  "\${@:2}" || code=$?
  [ $code = $1 ]
}
# Started by root, PostgreSQL runs as somebody else.
chmod 755 .
`;

/** All blocks of a page; an example in JavaScript becomes a file that is run. */
function scriptOf(page: string): string {
  const text = readFileSync(join(ROOT, page), 'utf8');
  return [...text.matchAll(/^```(sh|js)\n([\s\S]*?)^```$|^## (.*)$/gm)]
    .map(([, language, code = '', title], i) => {
      if (title !== undefined) return STATES.has(page) ? `section "${title}"\n` : '';
      if (language === 'sh') return code;
      const file = `example${i}.mjs`;
      return `cat >${file} <<'END OF EXAMPLE'\n${code}END OF EXAMPLE\nnode ${file}\n`;
    })
    .join('');
}

async function withStates(page: string, commands: string): Promise<string> {
  const states = STATES.get(page);
  if (states === undefined) return commands;
  const script = readFileSync(join(ROOT, states), 'utf8');
  return `RELEASE='${await builtRelease('50064bc')}'\n${script}${commands}finish\n`;
}

/** What a page says that is printed: its blocks of plain text, and comments behind console.log. */
function promisesOf(page: string): readonly string[] {
  const text = readFileSync(join(ROOT, page), 'utf8');
  const blocks = [...text.matchAll(/^```text\n([\s\S]*?)\n```$/gm)];
  const comments = [...text.matchAll(/console\.log\(.*\); \/\/ (.*)/g)];
  return [
    ...blocks.flatMap(([, lines = '']) => lines.split('\n')),
    ...comments.flatMap(([, words = '']) => words.split(', ')),
  ];
}

async function withFreePorts(script: string): Promise<string> {
  const ports = new Map<string, number>();
  const servers = [];
  for (const [, port = ''] of script.matchAll(PORT)) {
    if (ports.has(port)) continue;
    const server = createServer().listen(0);
    await once(server, 'listening');
    const address = server.address();
    if (address === null || typeof address === 'string') throw new Error('no port');
    ports.set(port, address.port);
    servers.push(server);
  }
  for (const server of servers) server.close();
  return script.replace(PORT, (_, port) => `:${ports.get(port)}`);
}

describe('each command does what its page says', () => {
  let folder: string;
  let group: number | undefined;

  beforeEach(async () => {
    folder = await mkdtemp(join(tmpdir(), 'etcd-pages-'));
    for (const name of ['package.json', 'dist', 'node_modules']) {
      symlinkSync(join(ROOT, name), join(folder, name));
    }
  });
  afterEach(async () => {
    if (group !== undefined) await endGroup(group);
    group = undefined;
    await rm(folder, { recursive: true, force: true });
  }, PAGE_MS_MAX);

  for (const page of withCommands) {
    const needed = PROGRAMS.get(page) ?? [];
    const there = needed.every((name) => spawnSync(name, ['--version']).status === 0);
    it.runIf(there)(page, { timeout: PAGE_MS_MAX }, async () => {
      const commands = await withStates(page, scriptOf(page).replace(DONE, ''));
      const waiting = commands
        .replace(IN_FOREGROUND, 'in_another_terminal ')
        .replace(FAILING, 'exits_with $2 $1');
      const script = await withFreePorts(`${SURROUNDINGS}\nset -x\n${waiting}`);
      const [output, trace] = [join(folder, 'output'), join(folder, 'trace')];
      const shell = spawn('bash', ['-c', script], {
        cwd: folder,
        detached: true,
        // Before the test gives up, so that it can show how far the page came.
        timeout: PAGE_MS_MAX - 10_000,
        stdio: ['ignore', openSync(output, 'w'), openSync(trace, 'w')],
      });
      group = shell.pid;
      const [code] = await once(shell, 'exit');
      const said = readFileSync(output, 'utf8');
      const steps = readFileSync(trace, 'utf8');
      expect(code, [said, steps].map(lastLines).join('\n')).toBe(0);
      const printed = said.split('\n').map((line) => line.trim());
      expect(printed).toEqual(expect.arrayContaining([...promisesOf(page)]));
    });
  }
});

it('pages that are run elsewhere name a test that exists', () => {
  const missing = [...ELSEWHERE].filter(
    ([page, test]) => existsSync(join(ROOT, page)) && !existsSync(join(ROOT, test)),
  );
  expect(missing).toEqual([]);
});

function lastLines(text: string): string {
  return text.split('\n').slice(-OUTPUT_LINES_SHOWN).join('\n');
}

/** Patroni, when it is asked to end, ends its PostgreSQL, which is in no group of ours. */
async function endGroup(group: number): Promise<void> {
  if (!signalGroup(group, 'SIGTERM')) return;
  for (let waited = 0; waited < END_MS_MAX; waited += END_POLL_MS) {
    if (!signalGroup(group, 0)) return;
    await setTimeout(END_POLL_MS);
  }
  signalGroup(group, 'SIGKILL');
}

/** False when nobody is left in the group. */
function signalGroup(group: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(-group, signal);
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ESRCH') return false;
    throw error;
  }
}
