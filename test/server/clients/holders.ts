// Clients that hold something of a member because they are paused, slow or gone, and the innocent
// clients beside them. `holders.slow.test.ts` lets each kind of the one meet each kind of the other.

import { KV, Lease, Maintenance, Watch } from '../../../src/codec/gen/methods.ts';
import { wireFromJson } from '../../../src/codec/json.ts';
import { grpcFrame } from '../raw-http2.ts';
import type { Call, Client } from './transports.ts';

/** Values this short are copied into each response, so no two clients share their memory. */
export const LIST = { keys: 800, value: btoa('v'.repeat(3000)) };
export const HISTORY_REVISIONS = 2000;
const UPLOAD_BYTES = 1e6;
const UPLOAD = { key: btoa('written'), value: btoa('v'.repeat(UPLOAD_BYTES)) };
/** What a slow client reads or sends at a time. It is more than a Unix socket buffers. */
const SIP_BYTES = 500_000;

const under = (name: string) => ({ key: btoa(`${name}/`), range_end: btoa(`${name}0`) });
const pairsIn = ({ text }: Call): number => text.split('"mod_revision"').length - 1;

/** One call, and whether all that it asked for has arrived. */
export interface Work {
  readonly call: Call;
  isWhole(): boolean;
}

/** A call whose response has at least `pairs` pairs and `bytes` characters, and no error. */
function expecting(call: Call, pairs: number, bytes = 1): Work {
  const isWhole = () =>
    call.text.length >= bytes && pairsIn(call) >= pairs && !call.text.includes('"error"');
  return { call, isWhole };
}

/** Like `expecting`, for a stream that ends by itself. */
function download(call: Call, bytes: number): Work {
  return { call, isWhole: () => call.outcome !== null && expecting(call, 0, bytes).isWhole() };
}

const watchOf = (name: string, revision: number) => ({
  create_request: { ...under(name), start_revision: revision },
});

const READS = {
  list: (client: Client) => expecting(client.rpc(KV.Range, under('list')), LIST.keys),
  'range stream': (client: Client) =>
    expecting(client.rpc(KV.RangeStream, under('list')), LIST.keys),
  backup: (client: Client) =>
    download(client.rpc(Maintenance.Snapshot, {}), LIST.keys * LIST.value.length),
  hash: (client: Client) => expecting(client.rpc(Maintenance.HashKV, {}), 0),
};

export const HOLDER_KINDS = {
  ...READS,
  watch: (client: Client) => expecting(client.rpc(Watch.Watch, watchOf('list', 1)), LIST.keys),
  upload: (client: Client) => expecting(client.write(UPLOAD_BYTES), 0),
};

/** The history begins at revision 2. `next` is the revision of the next write. */
export function bystanderKinds(lease: string, next: number) {
  const half = HISTORY_REVISIONS / 2;
  return {
    ...READS,
    upload: HOLDER_KINDS.upload,
    get: (client: Client) => expecting(client.rpc(KV.Range, { key: btoa('list/0') }), 1),
    renewal: (client: Client) => expecting(client.rpc(Lease.LeaseKeepAlive, { ID: lease }), 0),
    'live watch': (client: Client) => expecting(client.rpc(Watch.Watch, watchOf('live', next)), 1),
    put: (client: Client) =>
      expecting(client.rpc(KV.Put, { key: btoa('live/0'), value: LIST.value }), 0),
    'watch from the start': (client: Client) =>
      expecting(client.rpc(Watch.Watch, watchOf('history', 2)), HISTORY_REVISIONS),
    'watch from the middle': (client: Client) =>
      expecting(client.rpc(Watch.Watch, watchOf('history', 2 + half)), half),
  };
}

export interface Holder extends Work {
  /** Reads or sends a little, and stops again. */
  sip(): void;
  resume(): void;
  leave(): void;
}

/** Starts a call on a connection of its own, and stops that connection early in the call. */
export function holdConnection(kind: keyof typeof HOLDER_KINDS, client: Client): Holder {
  const { wire } = client;
  const leave = () => client.close();
  if (kind === 'upload') {
    wire.holdAfter(SIP_BYTES * 1.5);
    const [sip, resume] = [() => wire.release(SIP_BYTES), () => wire.release()];
    return { ...HOLDER_KINDS[kind](client), sip, resume, leave };
  }
  return { ...HOLDER_KINDS[kind](client), ...throttle(wire.tcp), leave };
}

/** Starts a gRPC call beside others on the same connection, and stops only its stream. */
export function holdStream(kind: keyof typeof HOLDER_KINDS, client: Client): Holder {
  if (kind !== 'upload') {
    const work = HOLDER_KINDS[kind](client);
    const stream = work.call.stream as NonNullable<Call['stream']>;
    return { ...work, ...throttle(stream), leave: work.call.cancel };
  }
  const call = client.openGrpc(KV.Put);
  const request = wireFromJson(KV.Put.request.type, Buffer.from(JSON.stringify(UPLOAD)));
  let rest: Buffer = grpcFrame(Buffer.from(request));
  const send = (bytes: number): void => {
    if (rest.length > 0 && call.outcome === null) call.stream?.write(rest.subarray(0, bytes));
    rest = rest.subarray(bytes);
  };
  send(SIP_BYTES * 1.5);
  const [sip, resume] = [() => send(SIP_BYTES), () => send(rest.length)];
  return { ...expecting(call, 0), sip, resume, leave: call.cancel };
}

function throttle(source: NodeJS.ReadableStream): Pick<Holder, 'sip' | 'resume'> {
  // Enough for a handshake, so that the request is sent.
  let allowed = 1000;
  source.on('data', ({ length }: Buffer) => {
    allowed -= length;
    if (allowed < 0) source.pause();
  });
  const allow = (bytes: number): void => {
    allowed = bytes;
    source.resume();
  };
  return { sip: () => allow(SIP_BYTES), resume: () => allow(Number.POSITIVE_INFINITY) };
}
