/** Transcodes a JSON request to protobuf, and enforces gRPC's message size limit. */

import { Code, EtcdError } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { wireFromJson } from '../../codec/json.ts';
import type { MethodSchema } from '../../codec/schema.ts';
import { DecodeError } from '../../codec/wire.ts';
import { oversized } from './gateway-errors.ts';

/** The body is not valid JSON, or does not match the request type. */
export class MalformedText extends EtcdError {}

/** Throws `MalformedText` for invalid JSON, and another `EtcdError` if a limit is exceeded. */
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

/** The size limit of a JSON request, which allows for the overhead of base64 and field names. */
export function textBytesMax(requestBytesMax: number): number {
  return 2 * requestBytesMax + limits.jsonOverheadBytes;
}
