/** Implements `Channel.unary` on top of `Channel.stream`. */

import type { Stop } from '../../base/ports.ts';
import { ClientError } from '../errors.ts';
import type { Channel, Metadata } from '../runtime.ts';

export function unaryOver(
  channel: Pick<Channel, 'stream'>,
  path: string,
  request: Uint8Array,
  metadata: Metadata,
  resolve: (response: Uint8Array) => void,
  reject: (error: ClientError) => void,
): Stop {
  let response: Uint8Array | undefined;
  const stream = channel.stream(path, metadata, {
    message(bytes) {
      if (response === undefined) response = bytes;
      else {
        reject(new ClientError({ code: 'INTERNAL', text: 'more than one response message' }));
        stream.cancel();
      }
    },
    end(error) {
      if (error === null && response !== undefined) resolve(response);
      else reject(error ?? new ClientError({ code: 'INTERNAL', text: 'no response message' }));
    },
  });
  stream.send(request);
  stream.halfClose();
  return () => stream.cancel();
}
