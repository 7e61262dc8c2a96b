import { createInterface } from 'node:readline';
import { expect, it, onTestFinished, vi } from 'vitest';
import { v2Limits } from '../../src/v2/limits.ts';
import { startEtcd } from '../support/kit.ts';
import { openV2, readV2, v2 } from '../support/v2.ts';

const COMPARE_FAILED = 101;

it.each([
  { method: 'PUT', condition: 'prevIndex', field: 'modifiedIndex', action: 'compareAndSwap' },
  { method: 'PUT', condition: 'prevValue', field: 'value', action: 'compareAndSwap' },
  { method: 'DELETE', condition: 'prevIndex', field: 'modifiedIndex', action: 'compareAndDelete' },
  { method: 'DELETE', condition: 'prevValue', field: 'value', action: 'compareAndDelete' },
])(
  "a v2 $method with $condition succeeds only if it matches the key's latest write",
  async (row) => {
    await using etcd = await startEtcd({ enableV2: true, time: 'manual' });
    const send = async (line: string) =>
      JSON.parse((await v2(etcd.clientUrls[0] ?? '', line)).text);
    const writeIf = (seen: Record<string, unknown>) =>
      send(`${row.method} /keys/sync?value=c&${row.condition}=${seen[row.field]}`);
    const { node: created } = await send('PUT /keys/sync?value=a');
    // Unlike a plain PUT, an update keeps the key's created index.
    const { node: updated } = await send('PUT /keys/sync?value=b&prevExist=true');

    expect(await writeIf(created)).toMatchObject({ errorCode: COMPARE_FAILED });
    expect(await writeIf(updated)).toMatchObject({ action: row.action, prevNode: updated });
    expect(await writeIf(updated)).toHaveProperty('errorCode');
  },
);

it('the v2 API refuses a malformed condition or TTL instead of writing without it', async () => {
  await using etcd = await startEtcd({ enableV2: true, time: 'manual' });
  const send = (line: string) => v2(etcd.clientUrls[0] ?? '', line);
  for (const [query, errorCode, message] of [
    ['prevValue=', 201, 'PrevValue is Required in POST form'],
    ['ttl=x', 202, 'The given TTL in POST form is not a number'],
    ['prevIndex=x', 203, 'The given index in POST form is not a number'],
    ['prevExist=x', 209, 'Invalid field'],
    ['prevValue=%zz', 210, 'Invalid POST form'],
    ['refresh=true&ttl=1&value=v', 211, 'Value provided on refresh'],
    ['refresh=true', 212, 'A TTL must be provided on refresh'],
  ]) {
    const { status, text } = await send(`PUT /keys/k?${query}`);
    expect([status, JSON.parse(text)]).toMatchObject([400, { errorCode, message }]);
  }
  expect((await send('GET /keys/k')).status).toBe(404);
});

it('a v2 lock has one holder, lasts as long as it is refreshed, and wakes a long poll when it expires', async () => {
  await using etcd = await startEtcd({ enableV2: true, time: 'manual' });
  const [url = ''] = etcd.clientUrls;
  const put = (body: string) => v2(url, 'PUT /keys/leader', { body });
  expect((await put('value=x&prevExist=True')).status).toBe(404);
  expect((await put('value=a+%2B%3D=b&prevExist=False&ttl=2')).status).toBe(201);
  const poll = await openV2(url, 'GET /keys/leader?wait=true');
  await etcd.advance('1s');
  const { index } = await put('refresh=true&ttl=2');
  await etcd.advance('1900ms');
  expect((await put('value=x&prevExist=false')).status).toBe(412);
  const read = await v2(url, 'GET /keys/leader');
  expect([read.index, JSON.parse(read.text).node]).toMatchObject([
    index,
    { value: 'a +==b', modifiedIndex: index },
  ]);
  await etcd.advance('300ms');
  expect((await put('value=x&prevExist=false')).status).toBe(201);
  expect(JSON.parse((await readV2(poll)).text).action).toBe('expire');
});

it('a v2 directory is listed whole except for hidden keys, and only a recursive request deletes it', async () => {
  await using etcd = await startEtcd({ enableV2: true, time: 'manual' });
  const [url = ''] = etcd.clientUrls;
  const value = 'v'.repeat(v2Limits.chunkBytes);
  for (const key of ['b', 'a/x', '_hidden'])
    await v2(url, `PUT /keys/d/${key}`, { body: `value=${value}` });
  for (const query of ['', 'dir=true', 'recursive=false']) {
    expect((await v2(url, `DELETE /keys/d?${query}`)).status).toBe(403);
  }
  const { node } = JSON.parse((await v2(url, 'GET /keys/d?recursive=true&sorted=true')).text);
  expect(node.nodes).toMatchObject([{ nodes: [{ key: '/d/a/x', value }] }, { key: '/d/b', value }]);
  expect((await v2(url, 'DELETE /keys/d?recursive=true')).status).toBe(200);
});

it('a v2 streaming watch sends past and new events once each, and omits refreshes and hidden keys', async () => {
  await using etcd = await startEtcd({ enableV2: true, time: 'manual' });
  const [url = ''] = etcd.clientUrls;
  const { index } = await v2(url, 'PUT /keys/d/a');
  await v2(url, 'PUT /keys/d/b');
  const stream = await openV2(
    url,
    `GET /keys/d?wait=true&stream=true&recursive=true&waitIndex=${index}`,
  );
  for (const line of [
    'PUT /keys/d/a?refresh=true&ttl=9',
    'PUT /keys/d/_h',
    'DELETE /keys/d?recursive=true',
    'PUT /keys/d',
  ]) {
    await v2(url, line);
  }
  const events: string[] = [];
  for await (const line of createInterface(stream)) {
    const { action, node } = JSON.parse(line);
    if (events.push(`${action} ${node.key}`) === 4) break;
  }
  expect(events).toEqual(['set /d/a', 'set /d/b', 'delete /d', 'set /d']);
});

it('a v2 long poll fails instead of skipping events that the history has dropped', async () => {
  const limit = vi
    .spyOn(v2Limits as { historyEventsMax: number }, 'historyEventsMax', 'get')
    .mockReturnValue(2);
  onTestFinished(() => limit.mockRestore());
  await using etcd = await startEtcd({ enableV2: true, time: 'manual' });
  const [url = ''] = etcd.clientUrls;
  const { index } = await v2(url, 'PUT /keys/k?value=a');
  for (const value of ['b', 'c']) await v2(url, `PUT /keys/k?value=${value}`);
  const from = async (waitIndex: number) =>
    JSON.parse((await v2(url, `GET /keys/k?wait=true&waitIndex=${waitIndex}`)).text);
  expect(await from(index)).toMatchObject({ errorCode: 401 });
  expect(await from(index + 1)).toMatchObject({ node: { value: 'b' } });
});
