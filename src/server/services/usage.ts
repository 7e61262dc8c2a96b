/** The Usage service, which etcd does not have: the sizes of keys, for `etcdctl du`. */

import { EtcdError, errors } from '../../base/errors.ts';
import type { KeySize, KeySizesRequest, KeySizesResponse } from '../../codec/gen/extpb.ts';
import type { Usage } from '../../codec/gen/methods.ts';
import type { Service } from '../calls/rpc.ts';
import { type Basis, headerAt } from './basis.ts';

/** Limit: bounds the time and the size of a response. */
const STEPS_PER_PAGE = 8;

export function createUsage(basis: Basis): Service<typeof Usage> {
  const { replica, access } = basis;
  return {
    async keySizes(request, caller) {
      if (request.key === '') throw errors.emptyKey;
      await replica.readBarrier();
      return access.guard(
        caller,
        (who) => access.auth.check(who, 'read', request.key, request.rangeEnd),
        () => readPage(basis, request),
      );
    },
  };
}

async function readPage(basis: Basis, request: KeySizesRequest): Promise<KeySizesResponse> {
  const header = headerAt(basis);
  const revision = request.revision > 0 ? request.revision : header.revision;
  const sizes: KeySize[] = [];
  let next: KeySizesRequest | null = { ...request, revision };
  for (let steps = 0; next !== null && steps < STEPS_PER_PAGE; steps++) {
    if (steps > 0) await basis.breathe();
    const step = basis.replica.view().store.keySizes(next);
    if (step instanceof EtcdError) throw step;
    sizes.push(...step.sizes);
    next = step.next;
  }
  return { header, sizes, next };
}
