// The programs that the operator administers.
import { join } from 'node:path';
import { referenceProgram } from '../../support/go-programs.mjs';
import type { Product } from './hosts.ts';
import { MANUAL } from './sequence.ts';

export const GO: Product = {
  etcd: [await referenceProgram('etcd')],
  etcdctl: [await referenceProgram('etcdctl')],
  etcdutl: [await referenceProgram('etcdutl')],
  manual: { ...MANUAL, knowsExtJoin: false },
};

/** The procedures as the manual of 0.12.0 has them. */
export const OLD_MANUAL = { ...MANUAL, restartsSurvivor: false };

/** The programs of a built checkout. */
export function productOf(checkout = join(import.meta.dirname, '../../..')): Product {
  const program = (name: string) => [process.execPath, join(checkout, `dist/${name}.js`)];
  return {
    etcd: program('etcd'),
    etcdctl: program('etcdctl'),
    etcdutl: program('etcdutl'),
    manual: MANUAL,
  };
}
