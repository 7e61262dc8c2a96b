/** The identity of a caller, taken from a token or a client certificate. */

export interface Identity {
  /** The user's name, or '' for an anonymous caller. No user has an empty name. */
  readonly user: string;
  /**
   * The auth revision at which the caller was identified, or its JWT was issued; 0 if
   * unauthenticated. Reads and writes of keys are refused if it is older than the store's.
   */
  readonly revision: number;
}

/** The anonymous identity, also used for all callers while auth is disabled. */
export const ANONYMOUS_IDENTITY: Identity = { user: '', revision: 0 };
