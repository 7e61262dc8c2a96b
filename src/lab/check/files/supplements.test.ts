import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { clusterOf } from '../../../../test/support/lab-result.ts';
import { A, filesWith, soundFile } from '../../../../test/support/patroni-rules.ts';
import { ClusterFiles, readCluster } from './cluster-files.ts';
import { readingsOf } from './reading.ts';
import { NO_SUPPLEMENTS, readSupplements } from './supplements.ts';

function fileWith(text: string | Buffer): string {
  const dir = mkdtempSync(join(tmpdir(), 'supplement-'));
  onTestFinished(() => rmSync(dir, { recursive: true }));
  writeFileSync(join(dir, 'file'), text);
  return join(dir, 'file');
}

const given = (texts: Record<string, (string | Buffer)[]>) =>
  readSupplements((flag) => (texts[flag] ?? []).map(fileWith));

it('the check creates one node for each environment file', () => {
  const common =
    "# a comment\r\nPATRONI_ETCD3_HOSTS='x:1','y:2'\r\nPATRONI_SCOPE=\r\nOTHER=a=b\r\n";
  const env = ['a', 'b'].map((name) => `\uFEFFexport PATRONI_NAME="${name}"\r\n${common}`);
  const { nodes } = new ClusterFiles(clusterOf(soundFile('db', A)).sources, given({ env }));
  expect(nodes).toMatchObject(
    ['a', 'b'].map((name) => ({
      settings: { name, scope: 'shop', etcd3: { hosts: ['x:1', 'y:2'] } },
      env: { OTHER: 'a=b' },
    })),
  );
  expect(() => given({ env: ['A=1\nhunter2'] })).toThrow(/file:2: expected NAME=value$/);
});

it.each([
  ['CR line ends', '# a comment\rA=p#ss\rB=é\r'],
  ['UTF-16', Buffer.from('\uFEFF# a comment\r\nA=p#ss\r\nB=é\r\n', 'utf16le')],
])('the check reads an environment file with %s', (_, text) => {
  expect(given({ env: [text] }).variables).toEqual([{ A: 'p#ss', B: 'é' }]);
});

it('the check refuses what may be a comment after a value, unless it is quoted', () => {
  expect(() => given({ env: ['A=b # c'] })).toThrow('file:1: put the comment on its own line');
  expect(given({ env: ['A="b # c"'] }).variables).toEqual([{ A: 'b # c' }]);
});

it('the check refuses an environment file in a legacy code page', () => {
  const env = [Buffer.from('A=1\nB=é\n', 'latin1')];
  expect(() => given({ env })).toThrow(/line 2: .*save the file as UTF-8/);
});

it.each([
  [undefined, ['placeholder', 'pg_hba-unclear', 'placeholder']],
  ['replicator', []],
  ['other', ['pg_hba-replication', 'pg_hba-replication']],
])(
  'the check uses inherited environment variables only to fill placeholders (value: %s)',
  (name, ids) => {
    const both = { 'postgresql.authentication.replication.username': `\${USER_NAME}` };
    const inherited = { PATRONI_REPLICATION_USERNAME: name, PATRONI_NAME: 'same' };
    const cluster = new ClusterFiles(clusterOf(...filesWith({ both })).sources, {
      ...NO_SUPPLEMENTS,
      inherited,
    });
    expect(readingsOf(cluster).map(({ id }) => id)).toEqual(ids);
  },
);

it('the check uses a supplied pg_hba.conf unless Patroni would overwrite it', () => {
  const rulesWith = (both = {}, hba = ['host all all all md5']) =>
    readingsOf(
      new ClusterFiles(clusterOf(...filesWith({ both })).sources, given({ 'pg-hba': hba })),
    ).map(({ rule }) => rule);
  expect(rulesWith()).toEqual([]);
  expect(rulesWith({ 'bootstrap.dcs.postgresql.pg_hba': null })).toContain('pg_hba-replication');
  expect(() => rulesWith({}, ['', '', ''])).toThrow('--pg-hba takes one file for all nodes');
});

it.each([...'*&!|>@`%[{"\'', '"\\', '!!', '!a!', 'a: '])(
  'YAML errors and warnings do not reveal a password that begins with %s',
  (start) => {
    const warn = vi.spyOn(process, 'emitWarning');
    onTestFinished(() => warn.mockRestore());
    let message = '';
    try {
      readCluster([fileWith(`scope: a\npostgresql:\n  password: ${start}hunter2\n  listen: a\n`)]);
    } catch (error) {
      message = String(error);
    }
    expect(message + warn.mock.calls.join()).not.toContain('unter2');
  },
);

const COPY = { username: 'copy', password: 'a' };
const ADMIN = { username: 'admin', password: 'b' };

it.each([
  [{ superuser: ADMIN }, false],
  [{ pg_rewind: ADMIN }, true],
])('the check reads the logins of an old file with %j as Patroni does', (more, rewinds) => {
  const { nodes } = clusterOf({ postgresql: { use_pg_rewind: true, replication: COPY, ...more } });
  expect(nodes[0].settings['postgresql']).toEqual({
    authentication: { replication: COPY, superuser: ADMIN },
    use_pg_rewind: rewinds,
  });
});

it('the check ignores the logins of an old file if a variable gives one, as Patroni does', () => {
  const { sources } = clusterOf({ postgresql: { replication: COPY } });
  const { nodes } = new ClusterFiles(sources, given({ env: ['PATRONI_SUPERUSER_USERNAME=a'] }));
  expect(nodes[0].settings['postgresql']).toEqual({
    authentication: { superuser: { username: 'a' } },
    replication: COPY,
  });
});
