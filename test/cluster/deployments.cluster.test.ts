// The shipped compose file and StatefulSet through a cluster's life, under writes and without a
// change of any setting. Their commands run in network namespaces, without Docker or a kubelet.

import { readFileSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { parse, parseAllDocuments } from 'yaml';
import { must } from '../../src/base/assert.ts';
import { mustPost } from '../support/post.ts';
import { type ContainerSpec, Containers } from './support/containers.ts';
import { Network } from './support/network.ts';
import { findPrograms } from './support/programs.ts';

const { tested } = await findPrograms();
const READY_MS = 90_000;
const INITIAL_MEMBERS = [0, 1, 2];
const CALL_MS_MAX = 20_000;

const { services } = parse(readFileSync('docs/patroni/compose.yaml', 'utf8'), { merge: true });
const { spec } = parseAllDocuments(readFileSync('examples/statefulset/etcd.yaml', 'utf8'))
  .map((document) => document.toJS())
  .find(({ kind }) => kind === 'StatefulSet');
const [container] = spec.template.spec.containers;

function composeService(number: number): ContainerSpec {
  const name = `etcd${number + 1}`;
  return { hostNames: [name], env: services[name].environment, args: [] };
}

function pod(number: number): ContainerSpec {
  const fields: Record<string, string> = {
    'metadata.name': `etcd-${number}`,
    'metadata.namespace': 'prod',
  };
  const env: Record<string, string> = {};
  const expand = (text: string) => text.replace(/\$\((\w+)\)/g, (_, name) => must(env[name], name));
  for (const { name, value, valueFrom } of container.env) {
    env[name] = expand(value ?? fields[valueFrom.fieldRef.fieldPath]);
  }
  const domain = `${spec.serviceName}.prod.svc`;
  return { hostNames: [`etcd-${number}.${domain}`, domain], env, args: container.args.map(expand) };
}

interface Reply {
  readonly header: { readonly cluster_id: string; readonly member_id: string };
  readonly kvs: readonly { readonly key: string }[];
  readonly members: readonly { readonly ID: string; readonly isLearner?: boolean }[];
}

/** Writes through all members, and checks them. */
class Observer {
  readonly acknowledged: string[] = [];
  readonly clusterIds = new Set<string>();
  readonly memberIds = new Set<string>();
  readonly #containers: Containers;
  #writes = 0;

  constructor(containers: Containers) {
    this.#containers = containers;
  }

  async keepWriting(number: number, signal: AbortSignal): Promise<void> {
    for (; !signal.aborted; await sleep(50)) {
      const key = btoa(`key${this.#writes++}`);
      const reply = await this.#call(number, 'kv/put', { key }, 2000).catch(() => null);
      if (reply !== null) this.acknowledged.push(key);
    }
  }

  /** The statuses of the startup, liveness and readiness probes. */
  probes(number: number): Promise<number[]> {
    const { startupProbe, livenessProbe, readinessProbe } = container;
    const signal = AbortSignal.timeout(CALL_MS_MAX);
    return Promise.all(
      [startupProbe, livenessProbe, readinessProbe].map(
        async ({ httpGet }) => (await fetch(this.#urlOf(number) + httpGet.path, { signal })).status,
      ),
    );
  }

  /** The running containers are the voters of one cluster, and each has every acknowledged write. */
  async expectWhole(idsSoFar: number): Promise<void> {
    const { running } = this.#containers;
    for (const { program } of running.values()) await program.ready(READY_MS);
    const before = this.acknowledged.length;
    await expect.poll(() => this.acknowledged.length).toBeGreaterThan(before + 20);
    for (const number of running.keys()) {
      const written = [...this.acknowledged];
      const { header, kvs } = await this.#call(number, 'kv/range', {
        key: 'AA==',
        range_end: 'AA==',
      });
      const keys = new Set(kvs.map(({ key }) => key));
      expect(written.filter((key) => !keys.has(key))).toEqual([]);
      const { members } = await this.#call(number, 'cluster/member/list', { linearizable: true });
      expect(members.map(({ isLearner }) => !isLearner)).toEqual(Array(running.size).fill(true));
      expect(await this.probes(number)).toEqual([200, 200, 200]);
      this.memberIds.add(header.member_id);
    }
    expect([this.clusterIds.size, this.memberIds.size]).toEqual([1, idsSoFar]);
  }

  async #call(number: number, path: string, body: object, ms = CALL_MS_MAX): Promise<Reply> {
    const signal = AbortSignal.timeout(ms);
    const reply: Reply = await mustPost(this.#urlOf(number), path, body, { signal });
    this.clusterIds.add(reply.header.cluster_id);
    return reply;
  }

  #urlOf(number: number): string {
    return `http://${must(this.#containers.running.get(number), 'it runs').host.address}:2379`;
  }
}

it.each([
  ['the compose file', composeService],
  ['the StatefulSet', pod],
])(
  '%s bootstraps a cluster that survives restarts and lost volumes, and grows',
  { timeout: 600_000 },
  async (label, specOf) => {
    const dir = await mkdtemp(join(tmpdir(), 'etcd-deployment-'));
    const network = await Network.create();
    expect(network.canCut, 'it needs npm run cluster').toBe(true);
    const containers = new Containers(network, dir, tested.command, specOf);
    const observer = new Observer(containers);
    const ended = new AbortController();
    const writers = [...INITIAL_MEMBERS, 3, 4].map((number) =>
      observer.keepWriting(number, ended.signal),
    );
    onTestFinished(async ({ task }) => {
      ended.abort();
      await containers.kill(...containers.running.keys()).finally(() => network.close());
      await Promise.all(writers);
      if (task.result?.state === 'fail') console.error(`logs: ${dir}`);
      else await rm(dir, { recursive: true });
    });

    await containers.start(...INITIAL_MEMBERS);
    await observer.expectWhole(3);

    await containers.kill(...INITIAL_MEMBERS);
    await containers.start(...INITIAL_MEMBERS);
    await observer.expectWhole(3);

    for (const number of INITIAL_MEMBERS) {
      await containers.kill(number);
      containers.loseVolume(number);
      await containers.start(number);
      await observer.expectWhole(4 + number);
    }

    // The member without data comes back first. It is alive, but not ready.
    await containers.kill(...INITIAL_MEMBERS);
    containers.loseVolume(0);
    await containers.start(0);
    await containers.running.get(0)?.program.saw('not every founder is empty and waiting');
    expect(await observer.probes(0)).toEqual([200, 200, 503]);
    await containers.start(1, 2);
    await observer.expectWhole(7);

    await containers.start(3, 4);
    await observer.expectWhole(9);
    console.info(`${label}: ${observer.acknowledged.length} acknowledged writes`);
  },
);
