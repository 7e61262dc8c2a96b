import { spawnSync } from 'node:child_process';
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { IS_POSIX } from '../../../test/support/posix.ts';
import { configOf, endpointOf, memberConfigOf } from '../config/directory.ts';
import type { LabOptions } from '../config/options.ts';
import { prepare } from './setup.ts';

const hasUser = process.getuid?.() !== 0 || spawnSync('id', ['postgres']).status === 0;

let bin: string;
beforeEach(() => {
  bin = mkdtempSync(join(tmpdir(), 'etcd-lab-setup-'));
  chmodSync(bin, 0o755);
  for (const [name, version] of Object.entries({
    patroni: '9.8.7',
    postgres: '99.1',
    etcd: '3.6.1',
  })) {
    writeFileSync(join(bin, name), `#!/bin/sh\necho ${name} ${version}\n`, { mode: 0o755 });
  }
});
afterEach(() => rmSync(bin, { recursive: true }));

async function prepared(options: Omit<LabOptions, 'dir'> = {}) {
  const near = relative('.', bin);
  const programs = { patroni: join(near, 'patroni'), postgresBin: near };
  const result = await prepare({ dir: join(bin, 'mine'), ...programs, ...options }, () => {});
  result.releasePorts();
  return result;
}

describe.runIf(IS_POSIX && hasUser)('a new lab', () => {
  it('takes ports below the ephemeral ones', async () => {
    expect(endpointOf((await prepared()).directory, 'etcd1')).toMatch(/:[23]\d\d01$/);
  });

  it('uses the given programs, and refuses a later change of --postgres-bin', async () => {
    const { versions, programs, directory } = await prepared();
    expect(versions).toEqual({ patroni: '9.8.7', postgres: '99.1', etcd: 'etcd-node' });
    expect(programs.patronictl).toBe(join(bin, 'patronictl'));
    expect(configOf(directory, 'pg3').postgresql.bin_dir).toBe(bin);
    await expect(prepared({ postgresBin: '/other' })).rejects.toThrow(`uses --postgres-bin ${bin}`);
  });

  it('reports the version and path of an external etcd, and refuses v2 on 3.6', async () => {
    await expect(prepared({ etcd: join(bin, 'etcd'), dcs: 'etcd' })).rejects.toThrow('no v2 API');
    const { versions, programs } = await prepared({ etcd: join(bin, 'etcd') });
    expect([versions.etcd, programs.etcd]).toEqual([`etcd 3.6.1 (${bin}/etcd)`, [`${bin}/etcd`]]);
  });

  it('configures its members with ext-behave-as 3.7 if behavesAsEtcd is set', async () => {
    const { versions, directory } = await prepared({ behavesAsEtcd: true });
    expect(versions.etcd).toBe('etcd-node behaving as etcd 3.7');
    expect(memberConfigOf(directory, 'etcd1')).toMatchObject({ 'ext-behave-as': '3.7' });
  });

  it.each([
    [{ etcd: '/absent/etcd' }, 'cannot run /absent/etcd'],
    [{ postgresBin: '/absent' }, 'cannot run /absent/postgres'],
    [{ patroni: '/absent/patroni' }, 'cannot run /absent/patroni'],
    [{ postgresBin: '' }, '--postgres-bin is empty'],
    [{ patroni: '' }, '--patroni is empty'],
    [{ config: '' }, '--config is empty'],
  ])('refuses the invalid options %j', async (options, message) => {
    await expect(prepared(options)).rejects.toThrow(message);
  });
});
