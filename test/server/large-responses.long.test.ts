// Responses whose JSON is longer than the longest string that V8 can make.
import { constants } from 'node:buffer';
import { once } from 'node:events';
import { request } from 'node:http';
import { createInterface } from 'node:readline';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { execute } from '../../src/cli/commands/command-line.ts';
import { etcdctl } from '../../src/cli/etcdctl/program.ts';
import type { EtcdCluster } from '../../src/index.ts';
import { startCluster } from '../support/kit.ts';

const VALUE = Buffer.alloc(1_200_000, 'value');
const BASE64 = Buffer.from(`"value":"${VALUE.toString('base64')}"`);
const KEYS = Math.ceil(constants.MAX_STRING_LENGTH / BASE64.length) + 1;
const TIMEOUT_MS = 180_000;

let cluster: EtcdCluster;

beforeAll(async () => {
  cluster = await startCluster(1, { memory: true });
  for (let key = 0; key < KEYS; key++) await cluster.client.put(`key/${key}`, VALUE);
}, TIMEOUT_MS);

afterAll(() => cluster?.close());

/** Runs etcdctl, and parses its JSON with each value replaced by `true`. */
async function jsonOf(...words: string[]) {
  const flags = [`--endpoints=${cluster.clientUrls[0]}`, '--command-timeout=2m', '-w', 'json'];
  const chunks: Uint8Array[] = [];
  let stderr = '';
  const code = await execute(etcdctl, [...words, ...flags], {
    out: (chunk) => chunks.push(typeof chunk === 'string' ? Buffer.from(chunk) : chunk),
    err: (text) => {
      stderr += text;
    },
  });
  expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
  let rest = Buffer.concat(chunks);
  let text = '';
  for (let at = rest.indexOf(BASE64); at >= 0; at = rest.indexOf(BASE64)) {
    text += `${rest.subarray(0, at)}"value":true`;
    rest = rest.subarray(at + BASE64.length);
  }
  return JSON.parse(text + rest);
}

const ALL = Array(KEYS).fill(expect.objectContaining({ value: true }));

it("etcdctl get prints JSON beyond V8's maximum string length", {
  timeout: TIMEOUT_MS,
}, async () => {
  expect(await jsonOf('get', 'key/', '--prefix')).toMatchObject({ kvs: ALL, count: KEYS });
});

it("etcdctl diff prints JSON beyond V8's maximum string length", {
  timeout: TIMEOUT_MS,
}, async () => {
  const changes: { after: unknown }[] = await jsonOf('diff', '1', String(KEYS + 1));
  expect(changes.map(({ after }) => after)).toEqual(ALL);
});

/** The lines of a JSON watch for the deletion of all keys, after the one for its creation. */
async function* deletionLines(fragment: boolean) {
  const [key, end] = ['key/', 'key0'].map(btoa);
  const create = { key, range_end: end, start_revision: KEYS + 2, prev_kv: true, fragment };
  const call = request(`${cluster.clientUrls[0]}/v3/watch`, { method: 'POST' });
  const [input] = await once(call.end(JSON.stringify({ create_request: create })), 'response');
  const lines = createInterface({ input });
  try {
    for await (const line of lines) {
      const parsed = JSON.parse(line);
      if (!parsed.result?.created) yield parsed;
    }
  } finally {
    lines.close();
    call.destroy();
  }
}

it('a JSON watch fails on an oversized response, unless it asks for fragments', {
  timeout: TIMEOUT_MS,
}, async () => {
  await cluster.client.delete({ prefix: 'key/' });
  const lines = [];
  for await (const line of deletionLines(false)) lines.push(line);
  const message = expect.stringContaining('too large for a JSON stream');
  expect(lines).toMatchObject([{ error: { code: 8, message } }]);

  let events = 0;
  for await (const { result } of deletionLines(true)) {
    events += result.events.length;
    if (!result.fragment) break;
  }
  expect(events).toBe(KEYS);
});
