// Reads what a built checkout offers: its commands, flags, exports and routes.
import { execFile, execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { onTestFinished } from 'vitest';
import type { MethodSchema } from '../../../src/codec/schema.ts';
import { GrpcClient } from '../../compat/client.ts';
import { httpRequest } from '../../compat/http-client.ts';
import { freePort } from '../../support/ports.ts';
import { Server } from '../../support/server.ts';

export type Method = Pick<MethodSchema, 'path' | 'post'>;

const run = promisify(execFile);
export const IMPORTS = [`import('etcd-node')`, `require('etcd-node')`];
/** Not valid protobuf: the request is routed and then refused, so it has no effect. */
const UNDECODABLE = Buffer.from([0xff]);
const CLIENT_ROUTES = [
  ...['/version', '/metrics', '/debug/vars', '/ui', '/ui/', '/health', '/livez', '/readyz'],
  ...['/livez/serializable_read', '/readyz/serializable_read', '/readyz/linearizable_read'],
  ...['/readyz/data_corruption', '/readyz/non_learner'],
];
const PEER_ROUTES = [
  ...['/version', '/members', '/members/hashkv', '/members/promote/1', '/downgrade/enabled'],
  ...['/leases', '/leases/internal', '/raft', '/raft/probing', '/raft/snapshot'],
  ...['/raft/stream/message/1', '/raft/stream/msgapp/1'],
];

export async function helpOf(checkout: string, command: string): Promise<string> {
  const [program, ...words] = command.split(' ');
  const help = command === 'etcdctl options' ? [] : ['--help'];
  const args = [join(checkout, `dist/${program}.js`), ...words, ...help];
  const { stdout, stderr } = await run(process.execPath, args, { timeout: 60_000 });
  return stdout + stderr;
}

/** The flags and commands that a help text lists. */
export function namesIn(help: string): readonly string[] {
  const flags = help.match(/(?<=^ +(?:-\w, )?|\[)--?[a-z][\w-]*/gim) ?? [];
  return [...flags, ...commandsIn(help)];
}

export function commandsIn(help: string): readonly string[] {
  const lists = help.match(/^\S.* commands:?\n(?: {2}.*\n)+/gim) ?? [];
  return lists.flatMap((list) => list.match(/(?<=^ {2})[a-z][\w-]*/gm) ?? []);
}

export function manifestOf(checkout: string): { bin: Record<string, string>; exports: object } {
  return JSON.parse(readFileSync(join(checkout, 'package.json'), 'utf8'));
}

/** The kind of each export, by name, as a program in the checkout gets it from `expression`. */
export function exportsOf(checkout: string, expression: string): object {
  const script = `Promise.resolve(${expression}).then((all) => console.log(JSON.stringify(
    Object.entries(all).map(([name, value]) => [name, typeof value]))))`;
  const options = { cwd: checkout, encoding: 'utf8', timeout: 60_000 } as const;
  return Object.fromEntries(JSON.parse(execFileSync(process.execPath, ['-e', script], options)));
}

export async function statusesOf(command: readonly string[], methods: readonly Method[]) {
  const peerPort = await freePort();
  const flags = ['--ext-ui', `--listen-peer-urls=http://127.0.0.1:${peerPort}`];
  const server = await Server.start({ label: 'server', command, flags });
  onTestFinished(() => server.close());
  const client = new GrpcClient(server.endpoint);
  onTestFinished(() => client.close());
  // GET on a gateway route is refused with another status than an unknown path is.
  const get = async (port: number, path: string) =>
    (await httpRequest(port, { method: 'GET', path })).status;
  const gateway = methods.flatMap(({ post }) => post);
  const beta = gateway.map((path) => path.replace('/v3/', '/v3beta/'));
  const statuses = new Map<string, number>();
  for (const path of [...CLIENT_ROUTES, ...gateway, ...beta, '/v3/unknown']) {
    statuses.set(path, await get(server.port, path));
  }
  for (const path of PEER_ROUTES) statuses.set(`peer ${path}`, await get(peerPort, path));
  for (const { path } of [...methods, { path: '/etcdserverpb.KV/Unknown' }]) {
    statuses.set(path, (await client.unaryRaw(path, UNDECODABLE)).code);
  }
  return Object.fromEntries(statuses);
}
