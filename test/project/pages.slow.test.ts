// Runs the commands of README.md and docs/, in a directory that looks like a built clone and with
// the programs on the PATH. test/package runs the tutorials. Needs bash, curl and openssl.
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import {
  linkPrograms,
  missingOutput,
  PAGE_MS_MAX,
  pageDirectory,
  runScript,
  scriptOf,
} from '../support/page.ts';
import { builtRelease, PREVIOUS_RELEASE } from '../support/releases.mjs';
import { onOneMachine, securityCertificates } from './page-commands.ts';

const ROOT = join(import.meta.dirname, '../..');
const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8');

/** Pages that need another etcd, or a runner of tests; their own tests run them. */
const ELSEWHERE = new Map([
  ['docs/testing/other-languages.md', 'test/kit/serve.medium.test.ts'],
  ['docs/operating/migrating.md', 'test/cluster/takeover.cluster.test.ts'],
  ['docs/testing/simulation.md', 'test/cluster/sim/guide.medium.test.ts'],
  ['docs/testing/simulating-production-code.md', 'test/cluster/sim/production-code.medium.test.ts'],
  ['docs/testing/embedded.md', 'test/project/guide.test.ts'],
  ['docs/reference/test-kit.md', 'test/project/guide.test.ts'],
  ['docs/testing/manual-time.md', 'test/project/guide.test.ts'],
  ['docs/testing/README.md', 'test/kit/examples.slow.test.ts'],
]);
/** Programs that not every machine has; without them their page is left out. */
const PROGRAMS = new Map([
  ['README.md', ['patroni']],
  ['docs/patroni/lab.md', ['patroni']],
]);
/** Pages whose sections are for a cluster in trouble, and the script that causes and checks it. */
const STATES = new Map([['docs/operating/cluster.md', 'test/project/operating-states.sh']]);
/** Pages whose commands another page continues, in the same shell. */
const CONTINUED_BY = new Map([['docs/operating/cluster.md', 'docs/operating/recovery.md']]);
/** What differs from run to run in a page's output. */
const VARYING = new Map([
  ['docs/testing/calls.md', /\d+\.\d+s/g],
  ['docs/testing/faults.md', /.* ->/g],
]);
/** Pages that start a cluster, and take up to about a minute. */
const LONG = ['docs/operating/cluster.md', 'docs/patroni/lab.md'];

const pagesIn = (directory: string): string[] =>
  readdirSync(join(ROOT, directory)).map((name) => `${directory}/${name}`);
const FOLDERS = ['docs', 'docs/testing', 'docs/patroni', 'docs/operating', 'docs/reference'];
const pages = ['README.md', ...FOLDERS.flatMap(pagesIn)];
const withCommands = pages
  .filter((page) => page.endsWith('.md') && !ELSEWHERE.has(page) && scriptOf(read(page)) !== '')
  .filter((page) => ![...CONTINUED_BY.values()].includes(page));

/** Done before these tests, by the build or by `.ci/run`. */
const DONE = /^npm ci && npm test.*$|^npm ci && /gm;
/** A server or a lab that goes on, for which a reader takes another terminal. */
const IN_FOREGROUND =
  /^(?=(?:npm start|(?:etcd-node|node dist\/etcd\.js)(?! lab \w+ \w))\b(?:.*\\\n)*.*(?<![&\\])$)/gm;

const SURROUNDINGS = `
PATH=$PWD/bin:$PATH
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
`;

function textOf(page: string): string {
  const next = CONTINUED_BY.get(page);
  return read(page) + (next === undefined ? '' : onOneMachine(read(next)));
}

async function commandsOf(page: string): Promise<string> {
  if (page === 'docs/operating/security.md') return securityCertificates() + scriptOf(read(page));
  const states = STATES.get(page);
  if (states === undefined) return scriptOf(textOf(page));
  const commands = scriptOf(textOf(page), (title) => `section "${title}"\n`);
  return `RELEASE='${await builtRelease(PREVIOUS_RELEASE)}'\n${read(states)}${commands}finish\n`;
}

describe('the shell commands succeed and print the documented output in', () => {
  for (const page of withCommands) {
    const needed = PROGRAMS.get(page) ?? [];
    const there = needed.every((name) => spawnSync(name, ['--version']).status === 0);
    const tags = LONG.includes(page) ? ['ci-long'] : [];
    it.runIf(there)(page, { timeout: PAGE_MS_MAX, tags }, async () => {
      const directory = await pageDirectory();
      for (const name of ['package.json', 'dist', 'proto', 'node_modules']) {
        symlinkSync(join(ROOT, name), join(directory, name));
      }
      await linkPrograms(join(directory, 'bin'));
      const commands = (await commandsOf(page))
        .replace(DONE, '')
        .replace(IN_FOREGROUND, 'in_another_terminal ');
      const output = await runScript(SURROUNDINGS + commands, directory);
      expect(missingOutput(textOf(page), output, VARYING.get(page)), output).toEqual([]);
    });
  }
});

it('the steps for a lost root password also work on a single member without TLS', {
  timeout: PAGE_MS_MAX,
  tags: 'ci-long',
}, async () => {
  const sections = onOneMachine(read('docs/operating/recovery.md')).split(/^(?=## )/m);
  const steps = sections.filter((text) => text.startsWith('## Resetting the root password'));
  const directory = await pageDirectory();
  await linkPrograms(join(directory, 'bin'));
  const script = `PATH=$PWD/bin:$PATH
cat >s1.yml <<END
listen-client-urls: http://127.0.0.1:2379
client-transport-security:
  # A block of several lines must be replaced whole.
  client-cert-auth: false
advertise-client-urls: http://127.0.0.1:2379
listen-peer-urls: http://127.0.0.1:2380
END
start() { etcd-node --config-file s1.yml & member=$!; }
stop() { kill $member; wait $member || true; }
export ETCDCTL_ENDPOINTS=127.0.0.1:2379 ETCDCTL_COMMAND_TIMEOUT=60s ETCDCTL_DIAL_TIMEOUT=60s
start
etcdctl put key kept
etcdctl user add root:forgotten
etcdctl auth enable
NEW_PASSWORD=new
${scriptOf(steps.join(''))}
etcdctl --user root:new get key
etcdctl --user root:forgotten get key 2>&1 | grep 'authentication failed'`;
  expect(await runScript(script, directory)).toContain('key\nkept\n');
});

it('the runner of documented commands detects a failing command, and wrong or misordered output', async () => {
  const step = (kind: string, text: string) =>
    `1. A step\n\n   \`\`\`${kind}\n   ${text}\n   \`\`\`\n`;
  for (const command of ['false', 'true # exits with code 1']) {
    const script = scriptOf(step('sh', command) + step('sh', 'true'));
    await expect(runScript(script, await pageDirectory())).rejects.toThrow('expected 1 to be');
  }
  const page = step('text', 'FAIL 1') + step('text', 'PASS 2');
  expect(missingOutput(page, 'FAIL 3\nPASS 4', /\d/g)).toEqual([]);
  expect(missingOutput(page, 'FAIL 3\nPASS 2')).toEqual(['FAIL 1']);
  expect(missingOutput(page, 'PASS 2\nFAIL 1')).toEqual(['PASS 2']);
});

it('the test of the recovery guide refuses commands that would touch a real etcd service', () => {
  for (const command of [
    'systemctl stop etcd',
    '# On s1\nrm -r /etc/etcd',
    '# On s1\nsystemctl kill etcd',
  ]) {
    expect(() => onOneMachine(`\`\`\`sh\n${command}\n\`\`\``)).toThrow('cannot translate');
  }
});

it('every documentation page that this suite skips is assigned to another test file that exists', () => {
  const missing = [...ELSEWHERE].filter(
    ([page, test]) => existsSync(join(ROOT, page)) && !existsSync(join(ROOT, test)),
  );
  expect(missing).toEqual([]);
});
