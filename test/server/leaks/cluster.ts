// Member processes with mutual TLS and authentication, whose resources can be measured.
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { Agent, request } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { createSecureContext } from 'node:tls';
import { expect, onTestFinished, vi } from 'vitest';
import { must } from '../../../src/base/assert.ts';
import { connect } from '../../../src/index.ts';
import { Authority } from '../../support/certificates.ts';
import { freeAddresses } from '../../support/member-flags.ts';
import { ProcessCluster } from '../../support/process-cluster.ts';
import type { Program } from '../../support/program.ts';
import { startRelay } from '../../support/relay.ts';
import { until } from '../../support/until.ts';

export type Usage = Record<'heap' | 'native' | 'descriptors' | 'files', number>;
export type Cluster = Awaited<ReturnType<typeof measuredCluster>>;

export const HOST = '127.0.0.1';
export const ROOT = { name: 'root', password: 'secret' };
export const WAIT_MS = 30_000;
const HERE = import.meta.dirname;

/** None of these flags changes which objects stay reachable. */
const NODE_FLAGS = [
  // The probe collects garbage before it measures.
  '--expose-gc',
  // V8's native tables would grow with the young generation, on its way to the shipped 8 MiB.
  '--max-semi-space-size=2',
  // Dead buffers would still count as allocated after a collection.
  '--no-concurrent-array-buffer-sweeping',
  // Machine code and type feedback for functions that become hot in later rounds would add up.
  '--no-opt',
  '--no-maglev',
  '--no-sparkplug',
  '--no-lazy-feedback-allocation',
  // Discarded bytecode would hide a leak, and look like one when it is compiled again.
  '--no-flush-bytecode',
];
const NODE = [process.execPath, ...NODE_FLAGS, '--import', join(HERE, 'probe.mjs')];
const COMMAND = [...NODE, join(HERE, '../../../dist/etcd.js')];
const ENV = {
  // The packages set this too.
  MALLOC_ARENA_MAX: '1',
  // Memory in glibc's per-thread caches would count as allocated.
  GLIBC_TUNABLES: 'glibc.malloc.tcache_count=0',
};
/** Small limits, so that bounded structures are full after the first round. */
const FLAGS = ['--snapshot-count=10', '--snapshot-catchup-entries=10', '--max-snapshots=1'];

/** Stops after the test. Paths in `flags` are relative to a directory for each member. */
export async function measuredCluster(size: number, flags: readonly string[], isPlanted: boolean) {
  const folder = mkdtempSync(join(tmpdir(), 'etcd-leaks-'));
  onTestFinished(() => rmSync(folder, { recursive: true, maxRetries: 5 }));
  const addon = join(folder, 'allocated.node');
  execFileSync('gcc', ['-shared', '-fPIC', '-o', addon, join(HERE, 'allocated.c')]);
  const ca = new Authority('ca', { folder });
  const own = ca.issue();
  const peers = await Promise.all(
    (await freeAddresses(size, 'https')).map(async (address, i) => {
      const relay = await startRelay(address.peerUrl);
      onTestFinished(() => relay[Symbol.dispose]());
      const cwd = join(folder, `m${i}`);
      mkdirSync(cwd);
      const place = { name: `m${i}`, cwd, dataDir: `m${i}.etcd` };
      return { ...address, ...place, advertisedPeerUrl: relay.url, relay };
    }),
  );
  const cluster = ProcessCluster.of(peers, {
    command: COMMAND,
    env: { ...ENV, LEAK_ADDON: addon, LEAK_PLANTED: isPlanted ? '.' : '' },
    flags: [
      ...[...FLAGS, '--bcrypt-cost=4', '--election-timeout=3000', ...flags],
      ...['', 'peer-'].flatMap((side) => [
        `--${side}cert-file=${own.certFile}`,
        `--${side}key-file=${own.keyFile}`,
        `--${side}trusted-ca-file=${ca.certFile}`,
      ]),
    ],
  });
  onTestFinished(() => cluster.close());
  await cluster.launchAll();
  const { members } = cluster;
  const { url, port } = must(members[0], 'a member');
  const tls = { ca: ca.cert, cert: own.cert + ca.cert, key: own.key };
  const urls = members.map((member) => member.url);
  await using setup = connect(url, { tls });
  await setup.auth.addUser(ROOT.name, ROOT.password);
  await setup.auth.grantRole(ROOT.name, 'root');
  await setup.auth.enable();
  const client = connect(url, {
    tls,
    username: ROOT.name,
    password: ROOT.password,
    timeoutMs: WAIT_MS,
  });
  onTestFinished(() => client.close());
  const secureContext = createSecureContext(tls);
  const agent = new Agent({ secureContext, keepAlive: true });
  onTestFinished(() => agent.destroy());
  const { token } = await client.rpc.authenticate(ROOT);

  /** A request to the JSON gateway, whose body the caller sends. */
  function open(path: string, method = 'POST', base = url) {
    const headers = { authorization: token };
    return request(base + path, { agent, method, headers }).on('error', () => undefined);
  }

  async function metric(name: string, base = url): Promise<number> {
    const [response] = await next<IncomingMessage>(open('/metrics', 'GET', base).end(), 'response');
    const values = (await text(response)).matchAll(new RegExp(`^${name}\\b\\S* (.+)`, 'gm'));
    return [...values].reduce((sum, [, value]) => sum + Number(value), 0);
  }

  /** History and LevelDB's write buffer grow by design, so they are emptied first. */
  async function measure(): Promise<Usage[]> {
    agent.destroy();
    await client.compact((await client.put('key', '')).revision);
    for (const each of urls) await client.maintenance.defragment(each);
    return Promise.all(members.map((member) => usageOf(member.process, join(folder, member.name))));
  }

  function cutPeerLinks(): void {
    for (const { relay, peerUrl } of peers) relay.redirect(peerUrl);
  }

  return {
    members,
    url,
    urls,
    port,
    ca,
    own,
    secureContext,
    client,
    token,
    open,
    metric,
    measure,
    cutPeerLinks,
  };
}

export function next<T>(emitter: NodeJS.EventEmitter, event: string): Promise<[T]> {
  return once(emitter, event, { signal: AbortSignal.timeout(WAIT_MS) }) as Promise<[T]>;
}

/** The line that the probe prints for a signal. */
export async function askProbe(program: Program, name: 'SIGUSR2' | 'SIGWINCH'): Promise<string> {
  const printed = program.output.length;
  program.kill(name);
  await until('the probe responds', () => program.output.slice(printed).endsWith('\n'), WAIT_MS);
  return program.output.slice(printed);
}

async function usageOf(program: Program, cwd: string): Promise<Usage> {
  const usage: Usage = {
    ...JSON.parse(await askProbe(program, 'SIGUSR2')),
    // A directory may be removed while it is listed.
    files: await vi.waitFor(() => readdirSync(cwd, { recursive: true }).length),
  };
  expect(Math.min(usage.heap, usage.native)).toBeGreaterThan(1 << 20);
  return usage;
}
