// The packages enlarge Node's thread pool on a large machine, so that more cores check passwords.
import { execFileSync } from 'node:child_process';
import { mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { missingStartSettings } from '../../src/platform/start-settings.ts';

describe.each([
  { cores: 3, env: {}, size: '' },
  { cores: 4, env: {}, size: '16' },
  { cores: 64, env: { UV_THREADPOOL_SIZE: '6' }, size: '6' },
])('with $cores cores and the environment $env', ({ cores, env, size }) => {
  it(`the executable runs with UV_THREADPOOL_SIZE=${size}`, () => {
    expect({ ...env, ...missingStartSettings(env, cores) }.UV_THREADPOOL_SIZE ?? '').toBe(size);
  });

  it(`the launcher runs Node with UV_THREADPOOL_SIZE=${size}`, () => {
    const PATH = mkdtempSync(join(tmpdir(), 'launcher-'));
    writeFileSync(join(PATH, 'nproc'), `#!/bin/sh\necho ${cores}`, { mode: 0o755 });
    writeFileSync(join(PATH, 'node'), '#!/bin/sh\necho "$UV_THREADPOOL_SIZE"', { mode: 0o755 });
    const launcher = join(import.meta.dirname, '../../packaging/etcd');
    const output = execFileSync('/bin/sh', [launcher], { env: { ...env, PATH } });
    expect(String(output).trim()).toBe(size);
  });
});
