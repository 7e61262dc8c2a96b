/** Errors that prevent a member from starting. */

/** The data directory, the flags or the rest of the cluster do not allow the member to start. */
export class BootstrapError extends Error {
  override readonly name = 'BootstrapError';
}

/** The backend is missing, or is older than the WAL's last snapshot record or the state digest. */
export class StaleBackendError extends BootstrapError {}

/** The member's data is lost or damaged beyond repair. Only a replacement brings the member back. */
export class LostDataError extends BootstrapError {
  /** The message without the remedy, which does not apply to a member that replaces itself. */
  readonly evidence: string;

  constructor(evidence: string, remedy: string, options?: ErrorOptions) {
    super(evidence + remedy, options);
    this.evidence = evidence;
  }
}

/** The member's data is intact, but has another history than its cluster's. */
export class DivergedError extends LostDataError {}

/** The data differs from the cluster's, and may be the only copy of acknowledged writes. */
export class DisputedError extends DivergedError {}
