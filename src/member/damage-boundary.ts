/** A member's boundary. A damaged backend is no bug, and the supervisor logs it. */

import { Boundary } from '../base/boundary.ts';
import { Code, EtcdError } from '../base/errors.ts';
import { isCorrupt } from '../storage/errors.ts';

/** Unavailable, so that clients retry the read on another member or after the repair. */
const DAMAGED = new EtcdError(Code.UNAVAILABLE, "etcdserver: member's storage is damaged");

export class DamageBoundary extends Boundary {
  override answerTo(where: string, error: unknown): EtcdError {
    return isCorrupt(error) ? DAMAGED : super.answerTo(where, error);
  }
}
