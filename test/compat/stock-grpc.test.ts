// A stock grpc-js client, built by proto-loader from the shipped proto/, works against a member.
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import { promisify } from 'node:util';
import { credentials, makeClientConstructor } from '@grpc/grpc-js';
import { loadSync, type ServiceDefinition } from '@grpc/proto-loader';
import { expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { startEtcd } from '../support/kit.ts';

const OPTIONS = { includeDirs: ['proto'], keepCase: true, longs: String };

it('the stock gRPC proto loader can load each proto file on its own', () => {
  const names = readdirSync('proto', { recursive: true, encoding: 'utf8' });
  const files = names.filter((name) => name.endsWith('.proto'));
  expect(files.length).toBeGreaterThan(10);
  for (const file of files) expect(loadSync(file, OPTIONS), file).not.toEqual({});
});

it("a stock grpc-js client can put, read and watch keys, and receives etcd's errors", async () => {
  await using etcd = await startEtcd();
  const { host } = new URL(must(etcd.clientUrls[0], 'a client URL'));
  const definitions = loadSync('etcdserverpb/rpc.proto', OPTIONS);
  const method = (service: string, name: string) => {
    const definition = definitions[`etcdserverpb.${service}`] as ServiceDefinition;
    const Client = makeClientConstructor(definition, service);
    const client = new Client(host, credentials.createInsecure());
    onTestFinished(() => client.close());
    return must(client[name], name).bind(client);
  };
  const [put, range] = [promisify(method('KV', 'Put')), promisify(method('KV', 'Range'))];
  const pair = { key: Buffer.from('key'), value: Buffer.from('value') };

  const watch = method('Watch', 'Watch')();
  watch.write({ create_request: { key: pair.key } });
  await once(watch, 'data');
  const [[response]] = await Promise.all([once(watch, 'data'), put(pair)]);
  expect(response.events).toMatchObject([{ kv: pair }]);
  await Promise.all([once(watch, 'error'), watch.cancel()]);

  expect(await range({ key: pair.key })).toMatchObject({ kvs: [{ ...pair, mod_revision: '2' }] });
  await expect(put({})).rejects.toMatchObject({
    code: 3,
    details: 'etcdserver: key is not provided',
  });
});
