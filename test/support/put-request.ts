/** Builds put requests for tests. */

import { type Key, keyFromText, type LeaseId, NO_LEASE } from '../../src/base/types.ts';
import type { PutRequest } from '../../src/codec/gen/etcdserverpb.ts';

export function putRequest(
  key: string | Key,
  value = 'v',
  lease: LeaseId = NO_LEASE,
  more: Partial<PutRequest> = {},
): PutRequest {
  return {
    key: keyFromText(key),
    value: Buffer.from(value),
    lease,
    prevKv: false,
    ignoreValue: false,
    ignoreLease: false,
    ...more,
  };
}
