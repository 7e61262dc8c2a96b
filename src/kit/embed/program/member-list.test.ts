import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it } from 'vitest';
import { fetchMembers } from './member-list.ts';

it.each([
  ['null', []],
  ['[{"id":18446744073709551615,"isLearner":true}]', [{ id: 2n ** 64n - 1n, isLearner: true }]],
])('reads the member list %s', async (body, members) => {
  await using server = createServer((_, response) => response.end(`${body}\n`));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  expect(await fetchMembers(`http://127.0.0.1:${port}`)).toEqual(members);
});
