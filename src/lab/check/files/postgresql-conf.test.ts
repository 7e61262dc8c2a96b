import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { clusterOf } from '../../../../test/support/lab-result.ts';
import { filesWith } from '../../../../test/support/patroni-rules.ts';
import type { Settings } from '../../config/options.ts';
import { ClusterFiles } from './cluster-files.ts';
import { readPostgresqlConf } from './postgresql-conf.ts';
import { readingsOf } from './reading.ts';
import { NO_SUPPLEMENTS } from './supplements.ts';

function read(text: string, others: Record<string, string> = {}) {
  const dir = mkdtempSync(join(tmpdir(), 'conf-'));
  mkdirSync(join(dir, 'conf.d'));
  for (const [name, own] of Object.entries({ main: text, ...others }))
    writeFileSync(join(dir, name), own);
  return readPostgresqlConf(join(dir, 'main'));
}

it('reads values and includes as PostgreSQL does, without what Patroni overrides', () => {
  const text = `# a comment
    SSL = on	# why
    log_line_prefix '%m #''a'' '
    fsync=on
    port = 5433
    hba_file = '/etc/hba'
    include_if_exists 'absent'
    include_dir = 'conf.d'`;
  const others = {
    'conf.d/b.conf': 'fsync = off',
    'conf.d/a.conf': 'fsync = 1',
    'conf.d/c.old': '?',
  };
  expect(read(text, others)).toEqual({ ssl: 'on', log_line_prefix: "%m #'a' ", fsync: 'off' });
});

it.each([
  ["\ninclude 'absent'", /main:2 includes .*absent, which is missing/],
  ["include 'main'", /nested too deeply/],
  ["a = 'Secret", /main:1: expected name = value$/],
])('refuses %j', (text, error) => {
  expect(() => read(text)).toThrow(error);
});

it.each<[string | undefined, Settings, string[]]>([
  [undefined, {}, ['included-file', 'config_dir']],
  ['fsync = on', {}, []],
  ['fsync = off', {}, ['power-cut']],
  ['fsync = off', { 'bootstrap.dcs.postgresql.parameters.fsync': 'on' }, []],
])('a config_dir with the file %j and the settings %j has the findings %j', (text, more, ids) => {
  const both = { postgresql: { config_dir: '/etc/pg', custom_conf: '/etc/base' }, ...more };
  const { sources } = clusterOf(...filesWith({ both }));
  const conf = text === undefined ? [] : [read(text)];
  const cluster = new ClusterFiles(sources, { ...NO_SUPPLEMENTS, conf });
  expect(readingsOf(cluster).map(({ id }) => id)).toEqual(ids);
});
