/** The methods that can serve a `get` of the model. The history holds all to the same rules. */

import { must } from '../../../src/base/assert.ts';
import { errors } from '../../../src/base/errors.ts';
import { contiguous } from '../../../src/base/message.ts';
import type { Key } from '../../../src/base/types.ts';
import { rangeOperation } from '../../../src/client/kv/txn.ts';
import { type Method, methodOf, streamMethods, unaryMethods } from '../../../src/client/rpc.ts';
import type { RangeRequest, RangeResponse } from '../../../src/codec/gen/etcdserverpb.ts';
import { Usage } from '../../../src/codec/gen/methods.ts';
import type { LeaderResponse } from '../../../src/codec/gen/v3electionpb.ts';
import type { remoteCaller } from '../../../src/kit/simulation/connection.ts';
import type { Running } from '../../../src/kit/simulation/machine.ts';

const ELECTION = { name: 'k' as Key };
/** The only key of `ELECTION`, so asking for the leader reads it. */
export const LEADER_KEY = 'k/';

/** Without pairs, only the revision is checked. */
export type Found = Pick<RangeResponse, 'header'> | Pick<RangeResponse, 'header' | 'kvs'>;
type Caller = ReturnType<typeof remoteCaller>;

export const READ_METHODS = {
  Range: async ({ api }, request, caller) => api.services.kv.range(request, caller),

  async RangeStream(running, request, caller) {
    const responses = await call(running, streamMethods.rangeStream, request, caller);
    const chunks = responses.map(({ rangeResponse }) => must(rangeResponse, 'a chunk'));
    return { header: chunks.at(-1)?.header ?? null, kvs: chunks.flatMap(({ kvs }) => kvs) };
  },

  async Txn({ api }, request, caller) {
    const txn = { compare: [], success: [rangeOperation(request).request], failure: [] };
    const { responses } = await api.services.kv.txn(txn, caller);
    return must(responses[0]?.response, 'a response').value;
  },

  async KeySizes(running, { key, rangeEnd }, caller) {
    const [page] = await call(running, methodOf(Usage.KeySizes), { key, rangeEnd }, caller);
    return must(page, 'a response');
  },

  Leader: (running, _, caller) =>
    call(running, unaryMethods.leader, ELECTION, caller).then(leaderOf),

  Observe: (running, _, caller) =>
    call(running, streamMethods.observe, ELECTION, caller).then(leaderOf),
} satisfies Record<
  string,
  (running: Running, request: RangeRequest, caller: Caller) => Promise<Found>
>;

export function methodsFor({ key }: RangeRequest): readonly (keyof typeof READ_METHODS)[] {
  return key === LEADER_KEY
    ? ['Range', 'Leader', 'Observe']
    : ['Range', 'RangeStream', 'Txn', 'KeySizes'];
}

function leaderOf([first]: readonly LeaderResponse[]): Found {
  const { header, kv } = must(first, 'a response');
  return { header, kvs: [must(kv, 'a leader')] };
}

/** Returns all responses. Observe never ends, so it is cancelled after its first. */
export async function call<Req, Res>(
  { api }: Running,
  { path, encode, decode }: Method<Req, Res>,
  request: Partial<Req>,
  caller: Caller,
): Promise<Res[]> {
  const method = must(
    api.methods.find((one) => one.path === `/${path}`),
    'the method exists',
  );
  if (method.kind === 'unary')
    return [decode(contiguous(await method.call(encode(request), caller)))];
  return new Promise((resolve, reject) => {
    const responses: Res[] = [];
    caller.onCancel(() => reject(errors.contextCanceled));
    const input = method.open(caller, {
      bufferedBytes: 0,
      onDrain() {},
      send(message) {
        responses.push(decode(contiguous(message)));
        if (method.name !== 'Observe') return;
        resolve(responses);
        caller.cancel();
      },
      end: (error) => (error === null ? resolve(responses) : reject(error)),
    });
    input.message(encode(request));
    input.halfClose();
  });
}
