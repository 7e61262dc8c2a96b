// `etcdutl check-conf` agrees with a start of the member. Expects a fresh build.
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { Authority } from '../../support/certificates.ts';
import { freeUrl } from '../../support/member-flags.ts';
import { Program } from '../../support/program.ts';
import { THIS_BUILD } from '../../support/server.ts';
import { newPath, utl } from './support.ts';

const ca = new Authority();
const { certFile, keyFile } = ca.issue();
const HTTPS = ['listen', 'advertise'].map((name) => `--${name}-client-urls=https://127.0.0.1:1`);
const TLS = [...HTTPS, `--cert-file=${certFile}`, `--key-file=${keyFile}`];
const VALID = { code: 0, stdout: 'the settings are valid\n', stderr: '' };
const refusal = (text: string) => ({ code: 1, stdout: '', stderr: expect.stringContaining(text) });

it.each([
  ['needs --trusted-ca-file', [...TLS, '--client-cert-auth']],
  ['flag provided but not defined: -nmae', ['--nmae=a']],
  ['no such file or directory', ['--config-file=missing.yml']],
  ['no such file or directory', [...TLS, '--trusted-ca-file=missing.crt']],
  ['has no CA', [...TLS, `--trusted-ca-file=${ca.file('indented', ` ${ca.cert}`)}`]],
  ['has a BOM', [...TLS, `--trusted-ca-file=${ca.file('bom', `\ufeff${ca.cert}${ca.cert}`)}`]],
  ['must be provided for client url', HTTPS],
  ['cannot listen on TLS', ['--listen-peer-urls=https://127.0.0.1:1']],
  ['unexpected TLS cipher suite', ['--cipher-suites=none']],
  ['error parsing CompactionRetention', ['--auto-compaction-retention=x']],
])('check-conf reports "%s"', async (text, flags) => {
  expect(await utl('check-conf', '--', ...flags)).toEqual(refusal(text));
});

it.each([
  [[...TLS, '--client-cert-auth', `--trusted-ca-file=${ca.certFile}`]],
  [[...HTTPS, '--auto-tls']],
  [['--ext-old-patroni', '--ext-open-member-list']],
])('check-conf accepts valid settings, and writes nothing (%#)', async (flags) => {
  const dataDir = newPath();
  mkdirSync(dataDir);
  expect(await utl('check-conf', '--', `--data-dir=${dataDir}`, ...flags)).toEqual(VALID);
  expect(readdirSync(dataDir)).toEqual([]);
});

describe.runIf(process.platform === 'linux')('check-conf --pid', () => {
  async function check(pid: number | undefined) {
    const script = join(import.meta.dirname, '../../../dist/etcdutl.js');
    const program = new Program([process.execPath, script, 'check-conf', `--pid=${pid}`]);
    return { code: (await program.end()).code, stdout: program.output, stderr: program.log };
  }

  it("takes a member's flags, variables and directory, and reads its file again", async () => {
    const cwd = newPath();
    mkdirSync(cwd);
    const urls = `listen-client-urls: ${await freeUrl()}\nlisten-peer-urls: ${await freeUrl()}\n`;
    const write = (more: string) => writeFileSync(join(cwd, 'etcd.yml'), urls + more);
    write('host-whitelist: a=b');
    const env = { ETCD_HOST_WHITELIST: 'a=b' };
    const member = new Program([...THIS_BUILD, '--config-file', 'etcd.yml'], { cwd, env });
    onTestFinished(async () => void (await member.stop()));
    await member.saw('ready to serve client requests');
    expect(await check(member.pid)).toEqual(VALID);
    write('');
    expect(await check(member.pid)).toEqual(refusal('ETCD_HOST_WHITELIST is ignored'));
    write('host-whitelist: a=b\nforce-new-cluster: true');
    expect(await check(member.pid)).toEqual(refusal('--force-new-cluster is still set'));
    writeFileSync(join(cwd, 'default.etcd/member/forced'), '');
    expect(await check(member.pid)).toEqual(VALID);
  });

  it('does not pass a process that is no member', async () => {
    expect(await check(process.pid)).toEqual({ ...refusal('is not etcd'), code: 3 });
  });
});
