// A running cluster goes through renewals with the certificates of each tool.
import { execFile } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect as connectTls } from 'node:tls';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { connect } from '../../src/index.ts';
import { referenceProgram } from '../support/go-programs.mjs';
import { startCluster } from '../support/kit.ts';
import { RECIPES } from './certificate-tools.ts';

const LEAVES = ['server', 'peer', 'client'].flatMap((name) => [`${name}.pem`, `${name}-key.pem`]);
const ETCDCTL = [process.execPath, join(import.meta.dirname, '../../dist/etcdctl.js')];

function run(cwd: string, [file = '', ...args]: readonly string[]) {
  const env = { PATH: process.env['PATH'], HOME: cwd };
  return promisify(execFile)(file, args, { cwd, env, timeout: 120_000 });
}

it.each(Object.entries(RECIPES))(
  'a cluster keeps serving while certificates made with %s are renewed',
  async (_, recipe) => {
    const live = mkdtempSync(join(tmpdir(), 'etcd-certificates-'));
    const file = (name: string): string => join(live, name);
    const read = (name: string): string => readFileSync(file(name), 'utf8');
    /** Runs a tool without a network, and installs some of its files. */
    async function make(pki: string, script: string, names: readonly string[]): Promise<void> {
      mkdirSync(file(pki), { recursive: true });
      await run(file(pki), [
        'unshare',
        '--net',
        'bash',
        '--norc',
        '-euo',
        'pipefail',
        '-c',
        script,
      ]);
      for (const name of names) copyFileSync(join(live, pki, name), file(name));
    }

    await make('old', `${recipe.ca}\n${recipe.leaves}`, ['ca.pem', ...LEAVES]);
    await using cluster = await startCluster(3, {
      certFile: file('server.pem'),
      keyFile: file('server-key.pem'),
      trustedCaFile: file('ca.pem'),
      peerCertFile: file('peer.pem'),
      peerKeyFile: file('peer-key.pem'),
      peerTrustedCaFile: file('ca.pem'),
      heartbeatInterval: 100,
      electionTimeout: 1000,
    });
    const credentials = () => ({
      ca: read('ca.pem'),
      cert: read('client.pem'),
      key: read('client-key.pem'),
    });
    const states = new Set<string>();

    /** A restarted member dials the running ones, and they dial it. */
    async function expectService(step: string): Promise<void> {
      const state = read('ca.pem') + read('server.pem');
      expect(states.has(state), `${step} changed nothing`).toBe(false);
      states.add(state);
      await cluster.restart('m1');
      for (const url of cluster.clientUrls) {
        await using client = connect(url, { tls: credentials(), timeoutMs: 30_000 });
        await client.put('step', step, { repeatable: true });
        const address = { host: '127.0.0.1', port: Number(new URL(url).port) };
        const socket = connectTls({ ...address, rejectUnauthorized: false });
        await once(socket, 'secureConnect');
        const { fingerprint256 } = socket.getPeerCertificate();
        socket.destroy();
        expect(fingerprint256).toBe(new X509Certificate(read('server.pem')).fingerprint256);
      }
      const flags = [
        '--cacert=ca.pem',
        '--cert=client.pem',
        '--key=client-key.pem',
        '--dial-timeout=30s',
      ];
      for (const etcdctl of [ETCDCTL, [await referenceProgram('etcdctl')]]) {
        const get = [
          `--endpoints=${cluster.clientUrls[2]}`,
          '--command-timeout=30s',
          'get',
          'step',
        ];
        expect((await run(live, [...etcdctl, ...flags, ...get])).stdout).toBe(`step\n${step}\n`);
      }
    }

    await expectService('start');
    await make('old', recipe.renewLeaves ?? recipe.leaves, LEAVES);
    await expectService('leaves renewed');
    await make('old', recipe.renewCa, ['ca.pem']);
    await expectService('CA renewed with its key');

    const former = credentials();
    await make('new', recipe.ca, []);
    writeFileSync(file('ca.pem'), read('old/ca.pem') + read('new/ca.pem'));
    await expectService('CA with the same subject and a new key added');
    await make('new', recipe.leaves, LEAVES);
    await expectService('leaves of the new CA');
    copyFileSync(file('new/ca.pem'), file('ca.pem'));
    await expectService('old CA removed');
    await using refused = connect(cluster.clientUrls, { tls: { ...former, ca: read('ca.pem') } });
    await expect(refused.get('step', { timeoutMs: 2000 })).rejects.toThrow();
  },
);
