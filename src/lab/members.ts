/** Direct access to the lab's etcd members, with the certificates of its first node. */

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { json } from 'node:stream/consumers';
import { setTimeout } from 'node:timers/promises';
import { MIN_CLUSTER_VERSION } from '../base/version.ts';
import { MEMBERS } from './files.ts';
import { configOf, dcsOf, type Lab, labError } from './lab.ts';

const POLL_MS = 200;
const REQUEST_MS_MAX = 5000;
const START_MS_MAX = 180_000;

export interface MemberConfig {
  readonly 'advertise-client-urls': string;
  readonly 'quota-backend-bytes'?: number;
}

export function endpoints(): string[] {
  return MEMBERS.flatMap((name) =>
    configOf<MemberConfig>(name)['advertise-client-urls'].split(',', 1),
  );
}

export function tlsOptions(): Record<'ca' | 'cert' | 'key', Buffer | undefined> | undefined {
  const { cacert, cert, key } = configOf('pg1')[dcsOf('pg1')] ?? {};
  const read = (path?: string) => (path === undefined ? undefined : readFileSync(path));
  return cacert ? { ca: read(cacert), cert: read(cert), key: read(key) } : undefined;
}

/**
 * With `use_proxies`, Patroni exits if the cluster version is undecided when it starts, and picks
 * an obsolete API prefix if it is still the provisional one.
 */
export async function untilVersionIsDecided({ end: { signal } }: Lab): Promise<void> {
  const deadline = performance.now() + START_MS_MAX;
  for (const url of endpoints()) {
    for (;;) {
      const version = await clusterVersionAt(url).catch(String);
      if (/^\d/.test(version) && version !== MIN_CLUSTER_VERSION) break;
      if (performance.now() > deadline) throw labError(`${url} is not ready: ${version}`);
      await setTimeout(POLL_MS, undefined, { signal });
    }
  }
}

async function clusterVersionAt(url: string): Promise<string> {
  const options = { ...tlsOptions(), agent: false, signal: AbortSignal.timeout(REQUEST_MS_MAX) };
  const request = (url.startsWith('https') ? https : http).get(`${url}/version`, options);
  // An error after the headers also fails the reading of the body.
  request.on('error', () => {});
  const [response] = await once(request, 'response');
  return ((await json(response)) as { etcdcluster: string }).etcdcluster;
}
