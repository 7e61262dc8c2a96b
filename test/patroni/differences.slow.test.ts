// The report of a check names each difference between the given files and those that a lab writes.
// PyYAML reads both, as it does for Patroni.

import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { type ClusterFiles, readCluster } from '../../src/lab/check/files/cluster-files.ts';
import { NO_SUPPLEMENTS } from '../../src/lab/check/files/supplements.ts';
import { caveatsOf } from '../../src/lab/check/report/report.ts';
import { layoutOf } from '../../src/lab/check/sandboxed/machines.ts';
import { StandIns } from '../../src/lab/check/sandboxed/stand-ins.ts';
import type { ConfigChange } from '../../src/lab/config/differences.ts';
import { writeFiles } from '../../src/lab/config/files.ts';
import type { Settings } from '../../src/lab/config/options.ts';
import { KNOWN_PATHS } from '../../src/lab/config/settings-table.ts';
import { isMapping, UserConfig } from '../../src/lab/config/user-config.ts';
import { Disk, LAB_DIR } from '../../src/lab/sandbox/disk.ts';
import {
  CONFIG_FILE,
  certificatesIn,
  ENV_FILE,
  writeNodeFiles,
} from '../../src/lab/sandbox/node-files.ts';
import { makeAuthority } from '../../src/tls/issue.ts';
import { clusterOf, STEADY, trialOf } from '../support/lab-result.ts';
import { A, filesWith, soundFile, withValues } from '../support/patroni-rules.ts';
import { readByPyYaml, spellings } from './pyyaml.ts';

const machine = { libraries: [], locales: [], postgresMajor: 15, buffersBytesMax: 2 ** 27 };
const host = Object({
  machine,
  programs: { binDir: '/bin' },
  versions: { patroni: '4.1.5' },
  env: { PATH: '/bin', LD_LIBRARY_PATH: '' },
});
const ca = makeAuthority('ca', 1, Date.now());
const ENV = { LD_LIBRARY_PATH: '/opt/lib', SSL_CERT_FILE: '/ca', LC_ALL: 'de_DE', TZ: 'UTC' };

/** Each setting that Patroni reads, apart from those that say where the nodes and etcd are. */
const EVERY_SETTING = KNOWN_PATHS.filter(
  (path) =>
    !KNOWN_PATHS.some((other) => other.startsWith(`${path}.`)) &&
    !/^name$|listen|connect_address|pg_hba|^etcd3.(hosts?|port|url|proxy)$/.test(path),
).map((path) => [
  path.replace('ROLE', 'replication'),
  /(parameters|recovery_conf|initdb|basebackup)$/.test(path) ? { key: 1 } : `/given/${path}`,
]);

/** A file with each spelling as a parameter, a dynamic parameter and an item of a list. */
function fileWith(scalars: readonly string[]): string {
  const entries = scalars.map((text, i) => `        p${i}: ${text}`).join('\n');
  const lists = scalars.map((text, i) => `  t${i}:\n    - ${text}`).join('\n');
  const dynamic = `bootstrap:\n  dcs:\n    postgresql:\n      parameters:\n${entries}`;
  return `${dynamic}\npostgresql:\n  parameters:\n${entries}\ntags:\n${lists}\n`;
}

const SPELLINGS = fileWith(spellings(150));

const CASES: Readonly<Record<string, readonly (Settings | string)[]>> = {
  'scalars of every spelling': [SPELLINGS],
  'a merge key': ['tags: &all {a: 1}\npostgresql: {parameters: {<<: *all, b: 2}}'],
  'a file without a bootstrap section': [{ scope: 'a', postgresql: { data_dir: '/pg' } }],
  'a file without addresses': [{ bootstrap: { dcs: { ttl: 20 }, initdb: null } }],
  'one file for all nodes': [
    withValues(soundFile('a', A), { 'restapi.allowlist': ['10.0.0.0/8'] }),
  ],
  'every setting': filesWith({ both: Object.fromEntries(EVERY_SETTING) }),
  "Debian's layout": filesWith({
    both: {
      'postgresql.config_dir': '/etc/postgresql/15/main',
      'postgresql.authentication.replication.sslmode': 'require',
    },
  }),
  'production files': filesWith({
    both: {
      'watchdog.mode': 'required',
      'bootstrap.initdb': ['data-checksums', { locale: 'de_DE' }],
      'bootstrap.pg_hba': ['host all,replication all all md5'],
      'bootstrap.dcs.postgresql.pg_hba': null,
      'bootstrap.dcs.slots': {
        feed: { database: 'shop', plugin: 'pgoutput' },
        db_b: { type: 'physical' },
      },
      'bootstrap.dcs.postgresql.parameters': {
        ssl: true,
        shared_buffers: '64GB',
        shared_preload_libraries: 'absent',
        archive_command: 'cp %p /wal/%f',
        synchronous_standby_names: '"db-b"',
        'cron.host': 'elsewhere',
      },
    },
    b: { 'tags.replicatefrom': 'db-a', 'bootstrap.initdb': ['no-locale'] },
  }),
};

let dir: string;
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), 'lab-differences-'));
});
afterEach(() => rmSync(dir, { recursive: true }));

function reportOn(changes: readonly ConfigChange[], notTested: string[] = []): string {
  const trial = trialOf('switchover', STEADY, { changes });
  const report = { ...trial, readings: [], nodes: {}, failures: [], advice: [], notTested };
  return caveatsOf(report).flat(2).join('\n');
}

function leavesOf(settings: Settings, prefix = ''): [string, unknown][] {
  return Object.entries(settings).flatMap(([key, value]) =>
    isMapping(value) && Object.keys(value).length > 0
      ? leavesOf(value, `${prefix}${key}.`)
      : [[prefix + key, value]],
  );
}

/** The differences that the report's text lacks. It shares no code with the lab's comparison. */
function missingFrom(report: string, given: Settings, running: Settings): string[] {
  const before = new Map(leavesOf(given));
  const after = new Map(leavesOf(running));
  const words = report.split(/[\s,()]+/);
  const sections =
    report
      .match(/(?<=^(Left out|Replaced).*\): ).*/gm)
      ?.join(', ')
      .split(', ') ?? [];
  return [...new Set([...before.keys(), ...after.keys()])]
    .filter((path) => !isDeepStrictEqual(before.get(path), after.get(path)))
    .map((path) => (path === 'bootstrap.dcs' && !('bootstrap' in given) ? 'bootstrap' : path))
    .filter((path) => !words.some((word) => `${word}.`.startsWith(`${path}.`)))
    .filter((path) => !sections.some((section) => path.startsWith(`${section}.`)));
}

function clusterFrom(texts: readonly string[]): ClusterFiles {
  const paths = texts.map((text, i) => {
    const path = join(dir, `given${i}.yml`);
    writeFileSync(path, text);
    return path;
  });
  return readCluster(paths, { ...NO_SUPPLEMENTS, variables: [ENV] });
}

describe.each(Object.entries(CASES))("the Patroni check's report on %s", (_, files) => {
  const texts = files.map((file) => (typeof file === 'string' ? file : JSON.stringify(file)));
  const given = texts.map(readByPyYaml);
  const fileOf = (i: number): Settings => given[i] ?? given[0] ?? {};

  it.each([false, true])(
    'lists every setting that the sandbox changes (allowCommands: %s)',
    (allowCommands) => {
      const cluster = clusterFrom(texts);
      const layout = layoutOf(cluster, { nodes: 2, allowCommands }, false, host);
      expect(layout.readings.filter(({ id }) => id === 'unexplained')).toEqual([]);
      const report = reportOn(layout.changes);
      for (const [i, node] of layout.machines.entries()) {
        const disk = new Disk(join(dir, node.node), host);
        writeNodeFiles(node, disk, { host, layout, ca });
        const read = (path: string): string => readFileSync(disk.outside(path), 'utf8');
        expect(missingFrom(report, fileOf(i), readByPyYaml(read(CONFIG_FILE)))).toEqual([]);
        const variables = [...read(ENV_FILE).matchAll(/(\w+)='(.*)'/g)].map((line) =>
          line.slice(1),
        );
        expect(missingFrom(report, ENV, Object.fromEntries(variables))).toEqual([]);

        const certified = /certificates of the lab's CA\): (.*)/.exec(report)?.[1]?.split(', ');
        const certificates = [...certificatesIn(node.settings)]
          .filter(({ section }) => certified?.includes(section))
          .flatMap(({ paths }) => paths);
        const unnamed = readdirSync(disk.root, { recursive: true })
          .map((path) => `/${path}`)
          .filter((path) => statSync(disk.outside(path)).isFile() && !path.startsWith(LAB_DIR))
          .filter((path) => !certificates.includes(path) && !report.includes(basename(path)));
        expect(unnamed).toEqual([]);
      }
    },
  );

  it.each([false, true])(
    'lists every setting that a run without the sandbox changes (allowCommands: %s)',
    (allowCommands) => {
      const cluster = clusterFrom(texts);
      const config = new UserConfig({ ...cluster.optionsFor(2), nodes: 2, allowCommands }, machine);
      const plan = { folder: dir, nodes: 2, members: 1, firstPort: 12_300, isTls: false };
      writeFiles({ ...plan, dcs: 'etcd3', binDir: '/bin', password: '0' }, dir, (text, node) =>
        config.mergeOver(text, node),
      );
      const report = reportOn(config.changes, cluster.adaptedPaths);
      for (const i of [0, 1]) {
        const running = readByPyYaml(readFileSync(join(dir, `pg${i + 1}.yml`), 'utf8'));
        expect(missingFrom(report, fileOf(i), running)).toEqual([]);
      }
      expect(missingFrom(report, ENV, {})).toEqual([]);
    },
  );
});

it('the report names a setting that the lab changed without a recorded reason, and hides its value', () => {
  const given = soundFile('a', A);
  const running = withValues(given, { 'postgresql.parameters.fsync': 'secret', scope: null });
  const standIns = new StandIns(clusterOf(given));
  standIns.add('postgresql.parameters', 'certificates', null);
  const missing = () => missingFrom(reportOn(standIns.lists.changes), given, running);
  expect(missing()).toEqual(['scope', 'postgresql.parameters.fsync']);
  standIns.addUnexplained(given, running);
  expect(missing()).toEqual([]);
  expect(standIns.lists.readings).toMatchObject([{ id: 'unexplained' }, { id: 'unexplained' }]);
  expect(JSON.stringify(standIns.lists)).not.toContain('secret');
});
