import { expect, it } from 'vitest';
import { parseCommandLine } from './command-line.ts';

function warningsOf(args: string[], files: Readonly<Record<string, string>> = {}): string {
  const result = parseCommandLine(args, {}, (path) => {
    const text = files[path];
    if (text === undefined) throw new Error('no such file');
    return text;
  });
  if (result.kind === 'print') throw new Error(result.stderr);
  return JSON.stringify(result.notes.filter(({ level }) => level === 'warn'));
}

const urls = (list: string): string => list.replace(/[^=,]+(?=,|$)/g, 'http://$&');
const member = (name: string, peer: string, client: string, cluster: string): string =>
  warningsOf([
    `--name=${name}`,
    `--initial-advertise-peer-urls=${urls(peer)}`,
    `--advertise-client-urls=${urls(client)}`,
    `--initial-cluster=${urls(cluster)}`,
  ]);
const THREE = 'a=h1:1,b=h2:1,c=h3:1';

it.each([
  ['a', 'h1:1', 'localhost:2', THREE, 'set --advertise-client-urls'],
  ['a', 'h1:1', '0.0.0.0:2', THREE, 'set --advertise-client-urls'],
  ['a', 'h1:1', '[::1]:2,127.0.0.1:2', THREE, 'set --advertise-client-urls'],
  ['a', '0.0.0.0:1', 'h1:2', THREE, 'set --initial-advertise-peer-urls'],
  ['a', 'h2:1', 'h2:2', THREE, 'this one is listed as b'],
  ['a', 'h2:1', 'h2:2', 'a=h1:1,a=h2:1', 'give each member its own --name'],
])('the member %s at %s and %s in %s is told: %s', (name, peer, client, cluster, advice) => {
  expect(member(name, peer, client, cluster)).toContain(advice);
});

it.each([
  ['h1:1', 'h1:2', THREE],
  ['h1:1', 'h1:2,localhost:2', THREE],
  ['alias:1', 'h1:2', THREE],
  ['h1:1', 'localhost:2', 'a=h1:1,b=h1:3'],
  ['127.0.0.1:1', 'localhost:2', 'a=127.0.0.1:1,b=127.0.0.2:1'],
  ['h1:1,h2:1', '0.0.0.0:2', 'a=h1:1,a=h2:1'],
  ['h1:1', 'h1:2', 'a=no-port'],
])('a member at %s and %s in %s gets no advice', (peer, client, cluster) => {
  expect(member('a', peer, client, cluster)).not.toMatch(/advice|failed to verify/);
});

it.each([
  ['#[Member]\nETCD_NAME="a"\nETCD_DATA_DIR="/d"\n', true],
  ['[member]\nexport ETCD_NAME=a\n', true],
  ['name: a\nETCD_DATA_DIR=/d\n', true],
  ['# ETCD_NAME=a\nname a\n', false],
])('the error for the configuration file %j names variables: %s', (text, isNamed) => {
  const warnings = warningsOf(['--config-file=f'], { f: text });
  expect(warnings).toContain('failed to verify flags');
  expect(warnings.includes('this file has environment variables')).toBe(isNamed);
});

it.each(['/etc/default/etcd', '/etc/etcd/etcd.conf', '/etc/sysconfig/etcd'])(
  'a member with a configuration file names the variables in %s, without their values',
  (path) => {
    const warned = (text: string, args = ['--config-file=f']) =>
      warningsOf(args, { f: 'name: a', [path]: text });
    expect(warned('ETCD_NAME=secret')).toMatch(RegExp(`${path}.*"ETCD_NAME".*reads only f`));
    expect(warned('ETCD_NAME=secret')).not.toContain('secret');
    expect(warned('ETCD_NAME=b', [])).not.toContain(path);
    expect(
      warned('# ETCD_NAME=b\nETCD_CONFIG_FILE=f\nDAEMON_ARGS="--config-file f"'),
    ).not.toContain(path);
  },
);
