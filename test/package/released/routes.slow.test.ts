// Every gRPC method and HTTP route of a release responds with the same status in this build.
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { MethodSchema } from '../../../src/codec/schema.ts';
import { nodeCommand } from '../../compat/binaries.ts';
import { GrpcClient } from '../../compat/client.ts';
import { httpRequest } from '../../compat/http-client.ts';
import { freePort } from '../../support/ports.ts';
import { builtRelease, RELEASES } from '../../support/releases.mjs';
import { Server } from '../../support/server.ts';

const NOT_FOUND = 404;
const UNIMPLEMENTED = 12;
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

async function statusesOf(command: readonly string[], methods: readonly MethodSchema[]) {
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
  return statuses;
}

it.each(RELEASES.slice(1))('keeps the routes of %s', { timeout: 600_000 }, async (commit) => {
  const release = await builtRelease(commit);
  const { methodSchemas } = await import(join(release, 'src/codec/gen/methods.ts'));
  const before = await statusesOf([process.execPath, join(release, 'dist/etcd.js')], methodSchemas);
  const unknown = [...before].filter(([, status]) => [NOT_FOUND, UNIMPLEMENTED].includes(status));
  expect(unknown.map(([path]) => path)).toEqual(['/v3/unknown', '/etcdserverpb.KV/Unknown']);
  expect(await statusesOf(nodeCommand(), methodSchemas)).toEqual(before);
});
