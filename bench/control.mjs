// What the benchmark asks members beside the load, mostly over etcd's JSON gateway: who leads, how
// far a member has applied, what the store holds. Ids are decimal strings here, since they do
// not fit a number. It refuses to know processes.

import { request, storedKeys } from './grpc-load.mjs';
import { HOST } from './server.mjs';
import { Http2Connection } from './wire/http2.mjs';
import { HASH_KV, hashKvAnswer, hashKvRequest } from './wire/messages.mjs';

const CALL_MS_MAX = 5_000;
const HASH_MS_MAX = 120_000;
const COMPACTION_MS_MAX = 120_000;

/**
 * @param {number} port
 * @param {string} path below /v3/
 * @param {object} message
 * @param {number} [timeoutMs]
 * @returns {Promise<Record<string, unknown>>}
 */
async function call(port, path, message, timeoutMs = CALL_MS_MAX) {
  const response = await fetch(`http://${HOST}:${port}/v3/${path}`, {
    method: 'POST',
    body: JSON.stringify(message),
    signal: AbortSignal.timeout(timeoutMs),
  });
  const text = await response.text();
  if (!response.ok) throw new Error(`${path}: HTTP ${response.status} ${text.slice(0, 300)}`);
  return JSON.parse(text);
}

/**
 * `leader` is null while the member knows none.
 * @typedef {{ id: string, leader: string | null, term: number, applied: number,
 *   revision: number }} Status
 */

/**
 * @param {number} port
 * @returns {Promise<Status>}
 */
export async function status(port) {
  const answer = await call(port, 'maintenance/status', {});
  const header = /** @type {Record<string, string>} */ (answer.header);
  const leader = String(answer.leader ?? '0');
  return {
    id: header.member_id,
    leader: leader === '0' ? null : leader,
    term: Number(answer.raftTerm ?? 0),
    applied: Number(answer.raftAppliedIndex ?? 0),
    revision: Number(header.revision ?? 0),
  };
}

/**
 * The number of keys in the store, and the value of the first.
 * @param {number} port
 */
export async function contents(port) {
  const { count, kvs } = await call(port, 'kv/range', { key: 'AA==', range_end: 'AA==', limit: 1 });
  const [first] = /** @type {{ value?: string }[]} */ (kvs ?? []);
  return { count: Number(count ?? 0), firstValue: Buffer.from(first?.value ?? '', 'base64') };
}

/**
 * The number of keys that the load generator has stored.
 * @param {{ port: number }} server
 */
export async function count(server) {
  const connection = await Http2Connection.open({
    host: HOST,
    port: server.port,
    onFailure: () => {},
  });
  try {
    return await storedKeys(connection);
  } finally {
    connection.close();
  }
}

/**
 * Null while nobody answers.
 * @param {number} port
 */
export async function maybeStatus(port) {
  try {
    return await status(port);
  } catch {
    return null;
  }
}

/**
 * Returns when nothing is left of what readers at `revision` do not see.
 * @param {number} port
 * @param {number} revision
 */
export async function compact(port, revision) {
  await call(port, 'kv/compaction', { revision, physical: true }, COMPACTION_MS_MAX);
}

/**
 * The hash of a member's key-value store at a revision. Over gRPC, since the gateway of etcd 3.4
 * has no path for it.
 * @param {number} port
 * @param {number} revision
 */
export async function hashKv(port, revision) {
  /** @type {(error: Error) => void} */
  let onFailure = () => {};
  const failed = new Promise((_, reject) => {
    onFailure = reject;
  });
  const connection = await Http2Connection.open({ host: HOST, port, onFailure });
  const timer = setTimeout(() => onFailure(new Error('no hash in time')), HASH_MS_MAX);
  try {
    const message = hashKvRequest(revision);
    return await Promise.race([failed, request(connection, HASH_KV, message, hashKvAnswer)]);
  } finally {
    clearTimeout(timer);
    connection.close();
  }
}
