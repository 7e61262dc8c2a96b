/**
 * A member's error boundary, which turns an exception in a call into an error for the client. The
 * base class logs every unexpected exception as a bug. Corruption of the backend is not a bug, and
 * `supervisor.ts` already logs it, so this class only returns `storageDamaged` for it.
 */

import { Boundary } from '../base/boundary.ts';
import { type EtcdError, errors, firstError } from '../base/errors.ts';
import { isCorrupt } from '../storage/errors.ts';

export class DamageBoundary extends Boundary {
  override toClientError(where: string, error: unknown): EtcdError {
    return isCorrupt(firstError(error)) ? errors.storageDamaged : super.toClientError(where, error);
  }
}
