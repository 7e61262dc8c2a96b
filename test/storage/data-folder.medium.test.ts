// The data directory: permissions, unwritable paths, and a second process on the same directory.
// Expects a fresh build.
import { chmod, mkdir, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, expect, it } from 'vitest';
import { IS_POSIX } from '../support/posix.ts';
import type { Server } from '../support/server.ts';
import { testServer } from '../support/test-server.ts';

const READY = 'successfully notified init daemon';
const ADVICE =
  'The recommended permission is \\"-rwx------\\" to prevent possible unprivileged access to ' +
  'the data';

let server: Server;
let data: string;

beforeEach(async () => {
  server = await testServer();
  data = server.dataDir;
});

async function modeOf(path: string): Promise<string> {
  return ((await stat(path)).mode & 0o777).toString(8);
}

it('the server creates a data directory that only its owner can access, and logs no warning', async ({
  skip,
}) => {
  skip(!IS_POSIX);
  const program = server.spawn();
  await program.saw(READY);
  for (const path of ['', 'member', 'member/snap', 'member/wal']) {
    expect(await modeOf(join(data, path))).toBe('700');
  }
  expect(program.messages).not.toContain('check file permission');
});

it("the server keeps an existing data directory's permissions, and warns unless they are 0700", async ({
  skip,
}) => {
  skip(!IS_POSIX);
  await mkdir(data);
  await chmod(data, 0o1755);
  const program = server.spawn();
  await program.saw(READY);
  expect(program.log).toContain(
    `"msg":"check file permission","error":"directory \\"${data}\\" exist, but the permission is ` +
      `\\"dtrwxr-xr-x\\". ${ADVICE}"}`,
  );
  expect(await modeOf(data)).toBe('755');
});

it('the server fails to start if the data directory is not writable', async () => {
  await mkdir(data, { mode: 0o700 });
  await writeFile(join(data, 'member'), '');
  const program = server.spawn();
  expect(await program.end()).toEqual({ code: 1, signal: null });
  const reason = `open ${data}/member/.touch: not a directory`;
  const error = `"error":"cannot access member directory: ${reason}"`;
  expect(program.log.split(`"msg":"bootstrap failed",${error}`)).toHaveLength(2);
  expect(program.log).toContain(`"msg":"discovery failed",${error}`);
});

it('a second process on the same data directory exits at once', async () => {
  const first = server.spawn();
  await first.saw(READY);
  const second = (await testServer({ dataDir: data })).spawn();
  expect(await second.end()).toEqual({ code: 1, signal: null });
  expect(second.log).toContain('another process uses the database in');
  expect(await first.stop()).toEqual({ code: null, signal: 'SIGTERM' });
});

it('the server refuses every start on a data directory that holds only an unfinished restore', async () => {
  await mkdir(join(data, 'member.restoring'), { recursive: true });
  for (const _ of [1, 2]) {
    const program = server.spawn();
    await expect(program.saw(READY)).rejects.toThrow('a snapshot restore has not finished');
    expect((await program.end()).code).toBe(1);
  }
});
