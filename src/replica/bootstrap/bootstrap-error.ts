/** Errors that prevent a member from starting. */

/** The data directory, the flags or the rest of the cluster do not allow the member to start. */
export class BootstrapError extends Error {
  override readonly name = 'BootstrapError';
}

/**
 * The backend is missing, or has lost writes. Lost writes are detected when the backend's applied
 * index is below the index of the WAL's last snapshot record, or below the index in the file
 * `db.digest`. Both are written only after the backend has reached that index on disk.
 */
export class StaleBackendError extends BootstrapError {}

/**
 * The member's data is lost or damaged beyond repair, so the member cannot start from this data
 * directory. The member has to be removed from the cluster and added again with an empty directory,
 * or be restored from a backup.
 */
export class LostDataError extends BootstrapError {
  /**
   * The part of the error message that says what is wrong, without the advice to the operator. A
   * member with `--ext-join` reports only this part. The operator then needs no advice, because the
   * member removes its old ID and rejoins the cluster by itself.
   */
  readonly evidence: string;

  constructor(evidence: string, remedy: string, options?: ErrorOptions) {
    super(evidence + remedy, options);
    this.evidence = evidence;
  }
}

/**
 * The member's data is intact, but older than what it has acknowledged to the present leader, as
 * after its machine was reverted to a snapshot. The member can use it under another leader.
 */
export class RolledBackError extends LostDataError {}

/**
 * The member's data is readable, but results from a different history of writes than the rest of
 * its cluster's, for example because only this member was restored from a backup.
 */
export class DivergedError extends LostDataError {}

/**
 * The member's data differs from the cluster's, and may be the only copy of writes that were
 * acknowledged to clients. So even with `--ext-join`, the member does not give up that data and
 * rejoin the cluster by itself.
 */
export class DisputedError extends DivergedError {}
