/**
 * HTTP handlers under `/raft`: streams, posted messages, snapshots and probes. The header checks,
 * their order and their error messages match etcd's, because peers compare the messages.
 */

import type { IncomingMessage, ServerResponse } from 'node:http';
import { limits } from '../base/limits.ts';
import { hexId } from '../base/types.ts';
import { decodeMessage } from '../codec/raftpb.ts';
import { DecodeError } from '../codec/wire.ts';
import type { Message } from '../raft/messages.ts';
import type { SnapMessage } from '../raft/peers.ts';
import { reasonOf } from './exchange.ts';
import type { StreamKind } from './frames.ts';
import {
  arePeerUrls,
  CLUSTER_ID_MISMATCH,
  headerOf,
  INCOMPATIBLE_VERSION,
  parseHexId,
  remoteVersions,
  versionProblem,
} from './headers.ts';
import {
  allowMethod,
  IncomingBody,
  notFound,
  respondAndClose,
  respondError,
  respondText,
} from './incoming.ts';
import type { Transport } from './transport.ts';

const STREAM_PATHS: ReadonlyMap<string, StreamKind> = new Map([
  ['/raft/stream/message', 'message'],
  ['/raft/stream/msgapp', 'msgapp'],
]);

/** Routes a request under `/raft` by `path`, which has no query string. Rejects only on a bug. */
export async function serveRaft(
  transport: Transport,
  path: string,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  if (path === '/raft') return servePost(transport, request, response);
  if (path.startsWith('/raft/stream/')) return serveStream(transport, path, request, response);
  if (path === '/raft/snapshot') return serveSnapshot(transport, request, response);
  if (path === '/raft/probing') {
    const now = new Date(transport.context.clock.now()).toISOString();
    return respondText(response, `{"OK":true,"Now":"${now}"}\n`);
  }
  notFound(response);
}

function serveStream(
  transport: Transport,
  path: string,
  request: IncomingMessage,
  response: ServerResponse,
): void {
  const { memberId, clusterId, serverVersion, log } = transport.context;
  if (!allowMethod(response, 'GET')) return;
  response.setHeader('X-Server-Version', serverVersion);
  response.setHeader('X-Etcd-Cluster-ID', hexId(clusterId));
  if (!isCompatible(transport, request, response)) return;
  const slash = path.lastIndexOf('/');
  const kind = STREAM_PATHS.get(path.slice(0, slash));
  if (kind === undefined) return respondError(response, 404, 'invalid path');
  const from = parseHexId(path.slice(slash + 1));
  if (from === null) return respondError(response, 404, 'invalid from');
  const fields = { 'local-member-id': hexId(memberId), 'remote-peer-id-from': hexId(from) };
  if (transport.isRemoved(from)) {
    log.warn('rejected stream from remote peer because it was removed', fields);
    return respondError(response, 410, 'removed member');
  }
  if (!transport.isPeer(from)) {
    const urls = headerOf(request.headers, 'x-peerurls');
    if (urls !== '' && !addRemote(transport, hexId(from), urls)) return disconnect(request);
    log.warn('failed to find remote peer in cluster', {
      ...fields,
      'cluster-id': hexId(clusterId),
    });
    return respondError(response, 404, 'error sender not found');
  }
  const to = headerOf(request.headers, 'x-raft-to');
  if (to !== hexId(memberId)) {
    log.warn('ignored streaming request; ID mismatch', { ...fields, 'remote-peer-id-header': to });
    return respondError(response, 412, 'to field mismatch');
  }
  // A pipelined HTTP request has no socket yet. Members never pipeline HTTP requests.
  if (response.socket === null) return disconnect(request);
  response.writeHead(200);
  response.flushHeaders();
  transport.attach(from, kind, response, response.socket);
}

async function servePost(
  transport: Transport,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const { clusterId, memberId, log, observer, deliver } = transport.context;
  if (!allowMethod(response, 'POST')) return;
  response.setHeader('X-Etcd-Cluster-ID', hexId(clusterId));
  if (!isCompatible(transport, request, response)) return;
  if (!addRemoteFrom(transport, request)) return disconnect(request);
  const address = sourceAddress(request);
  const local = { 'local-member-id': hexId(memberId) };
  const refuse = (msg: string, error: string, text: string): void => {
    log.warn(msg, { ...local, error });
    observer.receiveFailed(address);
    respondAndClose(response, 400, text);
  };
  let bytes: Buffer;
  try {
    bytes = await new IncomingBody(response, transport).all(limits.peerPostBytesMax);
  } catch (error) {
    return refuse('failed to read Raft message', reasonOf(error), 'error reading raft message');
  }
  try {
    const message = decodeMessage(bytes);
    if (message !== null) {
      observer.received(message.from, bytes.length);
      const problem = transport.rejectionReason(message);
      if (problem !== null) {
        log.warn('failed to process Raft message', { ...local, error: problem });
        // As in etcd, this error also closes the connection.
        return respondAndClose(response, 500, 'error processing raft message');
      }
      deliver(message);
    }
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    const text = 'error unmarshalling raft message';
    return refuse('failed to unmarshal Raft message', error.message, text);
  }
  response.writeHead(204).end();
}

async function serveSnapshot(
  transport: Transport,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const { clusterId, observer } = transport.context;
  response.on('error', () => {});
  const refused = (): void => observer.snapshotRefused('UNKNOWN_SNAPSHOT_SENDER');
  if (!allowMethod(response, 'POST')) return refused();
  response.setHeader('X-Etcd-Cluster-ID', hexId(clusterId));
  if (!isCompatible(transport, request, response)) return refused();
  if (!addRemoteFrom(transport, request)) return disconnect(request);
  const problem = await receiveSnapshot(transport, request, response);
  if (problem === null) response.writeHead(204).end();
  else respondAndClose(response, problem.status, problem.text);
}

/** Rejects the request and returns false if the sender has the wrong version or cluster ID. */
function isCompatible(
  { context }: Transport,
  request: IncomingMessage,
  response: ServerResponse,
): boolean {
  const { memberId, clusterId, log } = context;
  const remote = remoteVersions(request.headers);
  if (remote === null) {
    // etcd's handler panics on a malformed version, which closes the connection.
    disconnect(request);
    return false;
  }
  const fields = {
    'local-member-id': hexId(memberId),
    'local-member-cluster-id': hexId(clusterId),
    'local-member-server-version': context.serverVersion,
    'local-member-server-minimum-cluster-version': context.minClusterVersion,
    'remote-peer-server-name': headerOf(request.headers, 'x-server-from'),
    'remote-peer-server-version': headerOf(request.headers, 'x-server-version'),
    'remote-peer-server-minimum-cluster-version': headerOf(
      request.headers,
      'x-min-cluster-version',
    ),
  };
  const problem = versionProblem(context, remote);
  if (problem !== null) {
    log.warn('failed version compatibility check', { ...fields, error: problem });
    respondError(response, 412, INCOMPATIBLE_VERSION);
    return false;
  }
  const cluster = headerOf(request.headers, 'x-etcd-cluster-id');
  if (cluster === hexId(clusterId)) return true;
  log.warn('request cluster ID mismatch', { ...fields, 'remote-peer-cluster-id': cluster });
  respondError(response, 412, CLUSTER_ID_MISMATCH);
  return false;
}

/**
 * Registers the sender's peer URLs, so that we can respond before it is in our member list. Returns
 * false if the URLs are invalid, which makes etcd's handler panic.
 */
function addRemoteFrom(transport: Transport, request: IncomingMessage): boolean {
  const from = headerOf(request.headers, 'x-server-from');
  const urls = headerOf(request.headers, 'x-peerurls');
  return urls === '' || addRemote(transport, from, urls);
}

function addRemote(transport: Transport, from: string, text: string): boolean {
  const id = parseHexId(from);
  if (id === null) return true;
  const urls = text.split(',');
  if (!arePeerUrls(urls)) return false;
  transport.addRemote(id, urls);
  return true;
}

function disconnect(request: IncomingMessage): void {
  request.socket.destroy();
}

// A snapshot request's body is a length-prefixed Raft message, followed by the database.

interface SnapshotProblem {
  readonly status: 400 | 500;
  readonly text: string;
}

const LENGTH_BYTES = 8;
const TWO_32 = 0x1_0000_0000;

/** Resolves with `null` once the snapshot is accepted, or with the error to respond with. */
async function receiveSnapshot(
  transport: Transport,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<SnapshotProblem | null> {
  const { observer, log, memberId } = transport.context;
  const local = { 'local-member-id': hexId(memberId) };
  const body = new IncomingBody(response, transport);
  let message: Message | null;
  let bytes: number;
  try {
    const length = await body.take(LENGTH_BYTES);
    bytes = length.readUInt32BE(0) * TWO_32 + length.readUInt32BE(4);
    if (bytes > limits.peerSnapshotMessageBytesMax) throw new Error(TOO_LONG);
    message = decodeMessage(await body.take(bytes));
  } catch (error) {
    const reason = reasonOf(error);
    log.warn('failed to decode Raft message', { ...local, error: reason });
    observer.receiveFailed(sourceAddress(request));
    observer.snapshotRefused('0');
    return { status: 400, text: `failed to decode raft message (${reason})` };
  }
  if (message?.type !== 'snap') {
    const type = message?.type ?? 'unknown';
    log.warn('unexpected Raft message type', { ...local, 'message-type': type });
    observer.snapshotRefused(hexId(message?.from ?? 0n));
    return { status: 400, text: 'wrong raft message type' };
  }
  observer.received(message.from, bytes);
  const done = transport.registerIncomingSnapshot(message.term, () => disconnect(request));
  return receiveDatabase(transport, message, { body, bytes }).finally(done);
}

async function receiveDatabase(
  transport: Transport,
  message: SnapMessage,
  { body, bytes }: { readonly body: IncomingBody; readonly bytes: number },
): Promise<SnapshotProblem | null> {
  const { observer, log, memberId, clock } = transport.context;
  const { from } = message;
  const fields = {
    'local-member-id': hexId(memberId),
    'remote-snapshot-sender-id': hexId(from),
    'incoming-snapshot-index': message.snapshot.metadata.index,
  };
  const startMs = clock.monotonic();
  observer.snapshotReceiveStarted(from);
  log.info('receiving database snapshot', {
    ...fields,
    'incoming-snapshot-message-size-bytes': bytes,
  });
  let received = 0;
  async function* counted(): AsyncGenerator<Uint8Array, void, void> {
    for await (const chunk of body.rest()) {
      received += chunk.length;
      observer.received(from, chunk.length);
      yield chunk;
    }
  }
  const seconds = (): number => (clock.monotonic() - startMs) / 1000;
  try {
    const { events } = transport;
    const refusal = transport.rejectionReason(message);
    if (events === null) throw new Error('the member is not ready');
    if (refusal !== null) throw new Error(refusal);
    await events.snapshot(message, counted());
  } catch (error) {
    const reason = reasonOf(error);
    log.warn('failed to save incoming database snapshot', { ...fields, error: reason });
    observer.snapshotReceived(from, false, seconds());
    return { status: 500, text: `failed to save KV snapshot (${reason})` };
  }
  log.info('received and saved database snapshot', {
    ...fields,
    'incoming-snapshot-size-bytes': received,
    'download-took': `${seconds()}s`,
  });
  observer.snapshotReceived(from, true, seconds());
  return null;
}

const TOO_LONG = 'rafthttp: error limit exceeded';

/** Returns the sender's IP address, without the `::ffff:` that a wildcard listener adds to IPv4. */
function sourceAddress({ socket }: IncomingMessage): string {
  return (socket.remoteAddress ?? '').replace(/^::ffff:(?=\d+\.)/, '');
}
