// Makes the same user and role changes, including rejected ones, on this server and on etcd, and
// compares their logs line by line.
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { postJson, postText } from '../support/post.ts';
import { Server } from '../support/server.ts';
import { until } from '../support/until.ts';
import { findBinaries } from './binaries.ts';

const { node, go, exact } = await findBinaries();
let servers: readonly Server[] = [];

beforeAll(async () => {
  if (go === null) throw new Error('no etcd to compare with: set ETCD_GO_CMD');
  const flags = ['--bcrypt-cost=4'];
  servers = [
    await Server.start({ label: 'ours', command: node, flags }),
    await Server.start({ label: 'etcd', command: go, flags }),
  ];
}, 60_000);

afterAll(() => Promise.all(servers.map((server) => server.close())));

const key = (text: string): string => Buffer.from(text).toString('base64');
const PERM = { permType: 'READWRITE', key: key('a'), range_end: key('b') };
const LAST = 'invalid authentication was requested';

/** With and without a token, in this order. */
const BEFORE: readonly (readonly [path: string, body: object])[] = [
  ['user/add', { name: 'root', password: 'r' }],
  ['user/add', { name: 'one', password: 'o' }],
  ['user/add', { name: 'one', password: 'o' }],
  ['role/add', { name: 'root' }],
  ['role/add', { name: 'x' }],
  ['role/add', { name: 'y' }],
  ['role/grant', { name: 'x', perm: PERM }],
  ['role/grant', { name: 'none', perm: PERM }],
  ['user/grant', { user: 'root', role: 'root' }],
  ['user/grant', { user: 'one', role: 'y' }],
  ['user/grant', { user: 'one', role: 'x' }],
  ['user/grant', { user: 'one', role: 'x' }],
  ['disable', {}],
  ['enable', {}],
];
const AS_ROOT: typeof BEFORE = [
  ['enable', {}],
  ['user/changepw', { name: 'one', password: 'p' }],
  ['user/revoke', { name: 'one', role: 'y' }],
  ['user/revoke', { name: 'root', role: 'root' }],
  ['user/delete', { name: 'root' }],
  ['role/delete', { role: 'root' }],
  ['role/revoke', { role: 'x', key: key('a'), range_end: key('b') }],
  ['role/delete', { role: 'y' }],
  ['user/delete', { name: 'one' }],
  ['disable', {}],
  ['enable', {}],
  ['authenticate', { name: 'nobody', password: 'q' }],
  ['authenticate', { name: 'root', password: 'wrong' }],
];

async function play(server: Server): Promise<readonly string[]> {
  for (const [path, body] of BEFORE) await postText(server, `auth/${path}`, body);
  const login = { name: 'root', password: 'r' };
  const { token } = await postJson(server, 'auth/authenticate', login);
  for (const [path, body] of AS_ROOT) await postText(server, `auth/${path}`, body, { token });
  await until('the last line', () => aboutUsers(server).filter(isLast).length === 2);
  return aboutUsers(server);
}

const isLast = (line: string): boolean => line.includes(LAST);

/** The log lines about users and roles, without timestamps, callers and stack traces. */
function aboutUsers({ log }: Server): readonly string[] {
  const lines: string[] = [];
  for (const line of log.split('\n')) {
    if (!/user|role|permission|password|authenticat/.test(line) || !line.startsWith('{')) continue;
    const {
      ts: _,
      caller: __,
      stacktrace: ___,
      ...told
    } = JSON.parse(line) as Record<string, unknown>;
    const { msg } = told;
    if (/^(starting an etcd|Running|failed to apply|simple token)/.test(String(msg))) continue;
    lines.push(JSON.stringify(told));
  }
  return lines;
}

describe.runIf(exact)('the auth log', () => {
  it("has the same lines as etcd's for the same requests", async () => {
    const [ours, etcds] = await Promise.all(servers.map(play));
    expect(ours).toEqual(etcds);
    expect(ours?.length).toBeGreaterThan(20);
  });
});
