/** The Usage service, which etcd does not have: the sizes of keys, for `etcdctl du`. */

import { EtcdError, errors } from '../../base/errors.ts';
import type { KeySize, KeySizesRequest, KeySizesResponse } from '../../codec/gen/extpb.ts';
import type { Usage } from '../../codec/gen/methods.ts';
import type { Service } from '../calls/rpc.ts';
import { headerAt, type ServiceContext } from './context.ts';
import { readKeys } from './read-keys.ts';

/** The maximum number of read steps per response, which bounds the response's latency and size. */
const STEPS_PER_PAGE = 8;

export function createUsage(context: ServiceContext): Service<typeof Usage> {
  return {
    async keySizes(request, caller) {
      if (request.key === '') throw errors.emptyKey;
      return readKeys(context, request, caller, () => readPage(context, request));
    },
  };
}

async function readPage(
  context: ServiceContext,
  request: KeySizesRequest,
): Promise<KeySizesResponse> {
  const header = headerAt(context);
  const revision = request.revision > 0 ? request.revision : header.revision;
  const sizes: KeySize[] = [];
  let next: KeySizesRequest | null = { ...request, revision };
  for (let steps = 0; next !== null && steps < STEPS_PER_PAGE; steps++) {
    if (steps > 0) await context.yieldToLoop();
    const step = context.replica.view().store.keySizes(next);
    if (step instanceof EtcdError) throw step;
    sizes.push(...step.sizes);
    next = step.next;
  }
  return { header, sizes, next };
}
