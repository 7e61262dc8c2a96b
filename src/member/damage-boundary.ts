/** A member's error boundary. Backend corruption is not a bug, and the supervisor logs it. */

import { Boundary } from '../base/boundary.ts';
import { type EtcdError, errors } from '../base/errors.ts';
import { isCorrupt } from '../storage/errors.ts';

export class DamageBoundary extends Boundary {
  override toClientError(where: string, error: unknown): EtcdError {
    return isCorrupt(error) ? errors.storageDamaged : super.toClientError(where, error);
  }
}
