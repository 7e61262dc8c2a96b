/** A request message from its JSON text, within the size that gRPC allows. */

import { Code, EtcdError } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { wireFromJson } from '../../codec/json.ts';
import type { MethodSchema } from '../../codec/schema.ts';
import { DecodeError } from '../../codec/wire.ts';
import { oversized } from './gateway-errors.ts';

/** The text is no JSON, or none of the request. */
export class MalformedText extends EtcdError {}

/** Throws an `EtcdError`, which is a `MalformedText` where the text is to blame. */
export function requestFromJson(
  { requestBytesMax }: { readonly requestBytesMax: number },
  method: MethodSchema,
  body: Buffer | EtcdError,
): Uint8Array {
  if (body instanceof EtcdError) throw body;
  const message = wireOf(method, body);
  const bytesMax = requestBytesMax + limits.grpcOverheadBytes;
  if (message.length > bytesMax) throw oversized(message.length, bytesMax);
  return message;
}

function wireOf({ request }: MethodSchema, body: Buffer): Uint8Array {
  try {
    return wireFromJson(request.type, body);
  } catch (error) {
    if (error instanceof DecodeError) throw new MalformedText(Code.INVALID_ARGUMENT, error.message);
    throw error;
  }
}

/** Base64 grows by a third and JSON has names; beyond this the request cannot fit. */
export function textBytesMax(requestBytesMax: number): number {
  return 2 * requestBytesMax + limits.jsonOverheadBytes;
}
