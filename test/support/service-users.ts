/** Users of the services of `services.ts`, each with a token and a share of the memory for responses. */

import { must } from '../../src/base/assert.ts';
import { limits } from '../../src/base/limits.ts';
import { contiguous } from '../../src/base/message.ts';
import { rpcOf } from '../../src/client/raw.ts';
import type { Streamer } from '../../src/client/requester.ts';
import { type Method, streamMethods } from '../../src/client/rpc.ts';
import { WATCH_DEFAULTS } from '../../src/client/watch/events.ts';
import { Type } from '../../src/codec/gen/authpb.ts';
import type { Reader } from '../../src/codec/wire.ts';
import { newAccount } from './response-memory.ts';
import { FakeCaller, FakeOutput, type Services } from './services.ts';

/** The keys that the role `r` of `withUsers` may read and write. */
export const PERMITTED = { key: 'k', rangeEnd: 'l' };

export function userOf({ served, clock }: Services, token?: string) {
  const caller = Object.assign(new FakeCaller(), { account: newAccount(served.responses) });
  if (token !== undefined) caller.headers.set('token', token);
  const find = (path: string) =>
    must(
      served.methods.find((one) => one.path === `/${path}`),
      'a known method',
    );

  const call: Streamer['call'] = async (method, request) => {
    const unary = find(method.path);
    if (unary.kind !== 'unary') throw new Error(`${method.path} is a stream`);
    const [response] = await Promise.all([
      unary.call(method.encode(request), caller),
      clock.settle(),
    ]);
    return method.decode(contiguous(response));
  };

  /** Opens a stream and sends one request. */
  async function open<Req, Res>(method: Method<Req, Res>, request: object) {
    const stream = find(method.path);
    if (stream.kind === 'unary') throw new Error(`${method.path} is unary`);
    const output = new FakeOutput(stream.response.decode as (reader: Reader) => Res);
    const input = stream.open(caller, output);
    const send = (next: object) => input.message(method.encode(next));
    send(request);
    if (!method.isBidi) input.halfClose();
    await clock.settle();
    return Object.assign(output, { input, request: send });
  }

  return {
    caller,
    rpc: rpcOf({ call } as Streamer),
    call,
    open,
    watch: (fields: object) => open(streamMethods.watch, watchRequest('createRequest', fields)),
    /** Uses up this user's room for responses of `bytesMin` or more. Returns what frees it. */
    fillMemory(bytesMin = 0): () => Promise<void> {
      const sizes = limits.responseClasses
        .map(([bytes]) => bytes)
        .filter((bytes) => bytes >= bytesMin);
      const kinds = ['read', 'write', 'watch'] as const;
      const classes = new Set(
        sizes.flatMap((bytes) => kinds.map((kind) => served.responses.classOf(bytes, kind))),
      );
      for (const one of classes) one.charge(caller.account.connection, one.bytesMax);
      return () => {
        for (const one of classes) one.charge(caller.account.connection, -one.bytesMax);
        return clock.settle();
      };
    },
  };
}

export type User = ReturnType<typeof userOf>;

export function watchRequest(kind: `${'create' | 'cancel' | 'progress'}Request`, fields = {}) {
  return { requestUnion: { case: kind, value: { ...WATCH_DEFAULTS, ...fields } } };
}

/** Enables authentication, and logs in root and the user `u`, who has the role `r`. */
export async function withUsers(services: Services) {
  const { rpc } = userOf(services);
  await rpc.roleAdd({ name: 'r' });
  await rpc.roleGrantPermission({ name: 'r', perm: { permType: Type.READWRITE, ...PERMITTED } });
  for (const name of ['root', 'u']) await rpc.userAdd({ name, password: 'p' });
  await rpc.userGrantRole({ user: 'root', role: 'root' });
  await rpc.userGrantRole({ user: 'u', role: 'r' });
  await rpc.authEnable();
  const logIn = async (name: string) =>
    userOf(services, (await rpc.authenticate({ name, password: 'p' })).token);
  return { root: (await logIn('root')).rpc, user: await logIn('u') };
}
