// The exit codes for files that Patroni, Debian and this project publish, as they are installed.
// README.md has the table, with further files that are not in this repository.
import { readdirSync, readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { describe, it, vi } from 'vitest';
import { parse } from 'yaml';
import { isInstalled, LAB_MS_MAX } from '../support/patroni-lab.ts';
import { ScenarioRun } from '../support/patroni-scenario.ts';

vi.setConfig({ maxConcurrency: 3 });

const { PATRONI = 'patroni' } = process.env;

const sample = (): Buffer =>
  gunzipSync(readFileSync('/usr/share/doc/patroni/examples/postgres0.yml.gz'));
const template = (): string => readFileSync('/etc/patroni/config.yml.in', 'utf8');

/** Debian's template, filled in as pg_createconfig_patroni does. */
function debianFile(): string {
  const values: Record<string, string | undefined> = {
    VERSION: readdirSync('/usr/lib/postgresql').at(-1),
    CLUSTER: 'main',
    HOSTNAME: 'db1',
    HOSTIP: '10.0.0.1',
    NETWORK: '10.0.0.0/24',
    PORT: '5432',
    API_PORT: '8008',
    DATADIR_BASE: '/var/lib/postgresql',
    DCS_CONFIG: 'etcd3: {hosts: [10.0.1.1, 10.0.1.2, 10.0.1.3]}',
  };
  return template().replace(/@(\w+)@/g, (all, name) => values[name] ?? all);
}

const compose = () => parse(readFileSync('docs/patroni/compose.yaml', 'utf8'), { merge: true });
const composeFile = (): string => compose().configs.patroni.content;
const variablesOf = (node: string): string =>
  Object.entries(compose().services[node].environment)
    .map((entry) => entry.join('='))
    .join('\n');

describe.runIf(isInstalled)('a switchover with', { timeout: LAB_MS_MAX }, () => {
  it.concurrent.for<[string, () => string | Buffer, string[], number, RegExp]>([
    ["Patroni's postgres0.yml", sample, [], 1, /is a loopback address|do not form a cluster/],
    ["Debian's template", template, [], 1, /\[unloadable]/],
    ["Debian's file", debianFile, ['--allow-commands'], 1, /it fails for pg_hba-pg_rewind/],
    ['compose.yaml', composeFile, [], 2, /--env\. \[no-address]/],
    ['compose.yaml and its variables', composeFile, ['--env=1,2,3'], 0, /^PASS patroni.yml/m],
  ])('%s', async ([, read, flags, code, text], { expect, onTestFinished }) => {
    const variables = Object.fromEntries([1, 2, 3].map((i) => [i, variablesOf(`pg${i}`)]));
    const args = ['patroni.yml', '--only=switchover', '--advice=false', `--patroni=${PATRONI}`];
    const files = { 'patroni.yml': read(), ...variables };
    const run = new ScenarioRun([...args, ...flags], files, onTestFinished, 'check');
    await run.expectExit(code);
    expect(run.program.output).toMatch(text);
  });
});
