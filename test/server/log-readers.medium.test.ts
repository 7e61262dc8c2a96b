// A member whose standard streams are pipes and sockets that are read slowly or not at all.
// Expects a fresh build.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { Fifo } from '../support/fifo.ts';
import { freeAddress, memberFlags } from '../support/member-flags.ts';
import { IS_POSIX } from '../support/posix.ts';
import { post } from '../support/post.ts';

const OFTEN = { interval: 2 };

function temporary(name: string): string {
  const directory = mkdtempSync(join(tmpdir(), 'log-readers-'));
  onTestFinished(() => rmSync(directory, { recursive: true, maxRetries: 5 }));
  return join(directory, name);
}

/** Node's 'pipe' is a socket, as the journal is. */
async function start(output: number | 'pipe', flags: readonly string[]) {
  const address = await freeAddress();
  const { url } = address;
  const args = memberFlags({ ...address, dataDir: temporary('data') });
  const child = spawn(process.execPath, ['dist/etcd.js', ...args, ...flags], {
    stdio: ['ignore', output, output],
  });
  const exited = once(child, 'exit');
  onTestFinished(async () => {
    child.kill('SIGKILL');
    await exited;
  });
  const put = async (key: string): Promise<number> => {
    const signal = AbortSignal.timeout(10_000);
    const response = await post(url, 'kv/put', { key: btoa(key) }, { signal });
    await response.text();
    return response.status;
  };
  await expect.poll(() => put('ready')).toBe(200);
  const metrics = async () => (await fetch(`${url}/metrics`)).text();
  return { child, exited, put, metrics };
}

/** Each request is logged with its key. */
const VERBOSE = ['--log-level=debug'];

beforeEach(({ skip }) => skip(!IS_POSIX));

it.each(['pipe', 'socket'])(
  'a member serves requests and exits on SIGTERM even if it logs to a %s that is never read',
  async (kind) => {
    using fifo = new Fifo().fill();
    const { child, exited, put, metrics } = await start(
      kind === 'pipe' ? fifo.writeEnd : 'pipe',
      VERBOSE,
    );
    for (let i = 0; i < 30; i++) expect(await put('k'.repeat(200_000))).toBe(200);
    expect(await metrics()).toMatch(/^etcd_ext_log_lines_dropped_total\{log="server"\} [1-9]/m);
    child.kill('SIGTERM');
    expect(await exited).toEqual([null, 'SIGTERM']);
  },
);

it('server log lines and audit log lines stay intact when both go to one pipe', async () => {
  using fifo = new Fifo().fill();
  const { put } = await start(fifo.writeEnd, [...VERBOSE, '--ext-audit-log-path=/dev/stdout']);
  const puts = Promise.all(Array.from({ length: 20 }, () => put('k'.repeat(10_000))));
  const audited = () => fifo.records().filter(({ code }) => code === 'OK').length;
  await expect.poll(audited, OFTEN).toBeGreaterThanOrEqual(21);
  await puts;
  expect(fifo.records().some(({ msg }) => msg === 'notifying init daemon')).toBe(true);
});

it.each(['socket', 'file'])(
  'a member writes its audit log to /dev/stdout when stdout is a %s',
  async (kind) => {
    const path = temporary('output');
    const output = kind === 'file' ? openSync(path, 'w') : 'pipe';
    const { child } = await start(output, ['--ext-audit-log-path=/dev/stdout']);
    let text = '';
    if (kind === 'socket')
      must(child.stdout, 'a socket').on('data', (chunk) => {
        text += chunk;
      });
    const read = () => (kind === 'file' ? readFileSync(path, 'utf8') : text);
    await expect.poll(read).toContain(`"request":{"key":"${btoa('ready')}"}`);
    expect(read()).toContain('"event":"opened"');
  },
);
