// Conditional writes of the v2 API, with which Patroni guards its keys.
import { expect, it } from 'vitest';
import { startEtcd } from '../../src/index.ts';
import { v2 } from '../support/v2.ts';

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
