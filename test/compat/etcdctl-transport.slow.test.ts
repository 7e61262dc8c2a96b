// Our etcdctl and Go's against servers that fail, stall or break the protocol.
import { fileURLToPath } from 'node:url';
import { expect, it } from 'vitest';
import { referenceProgram } from '../support/go-programs.mjs';
import { Program } from '../support/program.ts';
import { RESPONSES, SUCCESS, scriptedServer } from '../support/scripted-grpc.ts';

const OURS = [process.execPath, fileURLToPath(new URL('../../dist/etcdctl.js', import.meta.url))];
const GO = [await referenceProgram('etcdctl')];

/** A put, because both programs would retry a read. */
async function put(server: ReturnType<typeof scriptedServer>, ...flags: string[]) {
  const args = [`--endpoints=${(await server).endpoint}`, '--command-timeout=60s', ...flags];
  const run = async (command: readonly string[]) => {
    const program = new Program([...command, ...args, 'put', 'key', 'value']);
    const { code } = await program.end(90_000).finally(() => program.close());
    const { output, log } = program;
    return `${code} ${output}${/^Error: .*/ms.exec(log)?.[0] ?? ''}`;
  };
  const [ours, go] = await Promise.all([run(OURS), run(GO)]);
  return { ours, go };
}

it.each(RESPONSES)(
  "etcdctl put gives the same result as Go's, except for listed differences, on $name",
  async ({ frames, ending, ...expected }) => {
    const { ours, go } = await put(scriptedServer(frames, ending));
    expect(ours).toContain(expected.ours);
    expect(ours[0]).toBe(expected.ours === 'OK' ? '0' : '1');
    if (expected.go === undefined) expect(ours).toBe(go);
    else expect(go).toContain(expected.go);
  },
);

// In one test, since each case takes over the 10 s that is gRPC's least keepalive time.
it("etcdctl's keepalive closes an unresponsive connection, but not a slow one", async () => {
  const timeout = '--keepalive-timeout=1s';
  const [silent, slow, off] = await Promise.all([
    put(scriptedServer([]), timeout),
    put(scriptedServer(SUCCESS, undefined, 4000), timeout),
    put(
      scriptedServer([Buffer.concat(SUCCESS)], undefined, 12_000),
      timeout,
      '--keepalive-time=0s',
    ),
  ]);
  expect(silent.ours).toContain('keepalive ping failed');
  expect(silent.ours).toBe(silent.go);
  expect([slow.ours, slow.go, off.ours, off.go]).toEqual(Array(4).fill('0 OK\n'));
});
