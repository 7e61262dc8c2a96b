/** A member's boundary. A damaged backend is no bug, and the supervisor logs it. */

import { Boundary } from '../base/boundary.ts';
import { type EtcdError, errors } from '../base/errors.ts';
import { isCorrupt } from '../storage/errors.ts';

export class DamageBoundary extends Boundary {
  override answerTo(where: string, error: unknown): EtcdError {
    return isCorrupt(error) ? errors.storageDamaged : super.answerTo(where, error);
  }
}
