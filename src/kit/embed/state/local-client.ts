/**
 * The client behind `seed`, `dump`, `history` and `diff`. It calls one member's services directly
 * as root, so it bypasses TLS, passwords and injected call faults, and does not consume a fault.
 */

import { must } from '../../../base/assert.ts';
import { codeOf, errorMessage } from '../../../base/errors.ts';
import { microtask } from '../../../base/host.ts';
import { contiguous } from '../../../base/message.ts';
import { connectWith, type EtcdClient } from '../../../client/client.ts';
import { ClientError, codeName } from '../../../client/errors.ts';
import { unaryMethods } from '../../../client/rpc.ts';
import type { Channel, ChannelStream, StreamListener } from '../../../client/runtime.ts';
import type { Member } from '../../../member/member.ts';
import { type Caller, LOCAL_CALLER } from '../../../server/calls/access.ts';
import type { Method, StreamMethod, UnaryMethod } from '../../../server/calls/rpc.ts';

const ROOT: Caller = { ...LOCAL_CALLER, commonName: 'root' };

/**
 * Runs `use` with a direct client of `member`. Its reads are serializable, so a caller that needs
 * current data must first let the member catch up.
 */
export async function withLocalClient<T>(
  member: Member,
  use: (client: EtcdClient) => Promise<T>,
): Promise<T> {
  await using client = connectWith('http://local', {}, { openChannel: () => channelTo(member) });
  return await use(client);
}

/** Makes a range serializable by appending that field: concatenated protobuf messages merge. */
export function asSerializable(path: string, request: Uint8Array): Uint8Array {
  const { range } = unaryMethods;
  const extra = path === range.path ? [range.encode({ serializable: true })] : [];
  return Buffer.concat([request, ...extra]);
}

function channelTo(member: Member): Channel {
  const methodAt = (path: string): Method =>
    must(
      member.api.methods.find((method) => method.path === `/${path}`),
      path,
    );
  return {
    isConnected: true,
    connect: async () => undefined,
    unary(path, request, _metadata, resolve, reject) {
      const call = async () =>
        (methodAt(path) as UnaryMethod).call(asSerializable(path, request), ROOT);
      call().then(
        (response) => resolve(contiguous(response)),
        (error: unknown) => reject(clientErrorOf(error)),
      );
      return () => undefined;
    },
    stream: (path, _metadata, listener) => openStream(methodAt(path) as StreamMethod, listener),
    close: () => undefined,
  };
}

function openStream(method: StreamMethod, listener: StreamListener): ChannelStream {
  let isOpen = true;
  const end = (error: unknown): void => {
    if (!isOpen) return;
    isOpen = false;
    microtask(() => {
      input.close();
      listener.end(error === null ? null : clientErrorOf(error));
    });
  };
  const input = method.open(ROOT, {
    bufferedBytes: 0,
    send(response) {
      if (isOpen) microtask(() => listener.message(contiguous(response)));
    },
    onDrain: () => undefined,
    end,
  });
  return {
    send(request, onSent) {
      if (isOpen) input.message(request);
      if (onSent !== undefined) microtask(onSent);
    },
    halfClose: () => input.halfClose(),
    cancel: () => end(null),
    pause: () => undefined,
    resume: () => undefined,
  };
}

function clientErrorOf(error: unknown): ClientError {
  const text = errorMessage(error);
  return new ClientError({ code: codeName(codeOf(error)), text });
}
