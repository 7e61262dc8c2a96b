/** Proxies register under --resolver-prefix, in etcd's format, and list each other as members. */

import { once } from 'node:events';
import { hostname } from 'node:os';
import type { MemberId } from '../../base/types.ts';
import { ClientError, expectClientError } from '../../client/errors.ts';
import type { Namespace } from '../../client/namespace.ts';
import type { Waits } from '../../client/waits.ts';
import type { Member } from '../../codec/gen/etcdserverpb.ts';
import type { Log } from '../../log/log.ts';

interface Registration {
  readonly address: string;
  /** The key prefix. If it is empty, the proxy does not register. */
  readonly prefix: string;
  readonly ttl: number;
}

const RETRY_MS = 1000;

/** Keeps this proxy registered under a lease, retrying until the connection closes. */
export async function stayRegistered(
  keys: Namespace,
  waits: Waits,
  { address, prefix, ttl }: Registration,
  log: Log,
): Promise<void> {
  const record = { Op: 0, Addr: address, Metadata: JSON.stringify({ name: hostname() }) };
  while (!waits.isClosed) {
    try {
      await using lease = await keys.lease(ttl);
      await keys.putJson(`${prefix}/${address}`, record, { lease });
      log.info('registered session with lease', { addr: address, 'lease-ttl': ttl });
      if (!lease.signal.aborted) await once(lease.signal, 'abort');
    } catch (error) {
      if (!(error instanceof ClientError)) throw error;
      log.warn('failed to create a session', { error: error.text });
    }
    await waits.pause(RETRY_MS).catch(expectClientError);
  }
}

/** The registered proxies, or this one alone if none can be read. */
export async function listProxies(
  keys: Namespace,
  { address, prefix }: Registration,
): Promise<readonly Member[]> {
  const records =
    prefix === ''
      ? {}
      : await keys
          .getAll({ prefix: `${prefix}/` }, { timeoutMs: RETRY_MS })
          .catch(expectClientError);
  const members = Object.values<string>(records ?? {}).flatMap(parseRecord);
  return members.length > 0 ? members : [memberOf(hostname(), address)];
}

function parseRecord(text: string): Member[] {
  try {
    const { Addr: address, Metadata: metadata } = JSON.parse(text);
    return typeof address === 'string'
      ? [memberOf(String(JSON.parse(metadata).name), address)]
      : [];
  } catch {
    // Ignore keys under the prefix that are not registrations.
    return [];
  }
}

function memberOf(name: string, address: string): Member {
  return { id: 0n as MemberId, name, peerUrls: [], clientUrls: [address], isLearner: false };
}
