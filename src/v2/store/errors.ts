/** The errors of `/v2/keys`, with etcd's codes, messages and HTTP statuses. */

const CATALOG = {
  keyNotFound: [100, 404, 'Key not found'],
  compareFailed: [101, 412, 'Compare failed'],
  notFile: [102, 403, 'Not a file'],
  notDir: [104, 400, 'Not a directory'],
  keyExists: [105, 412, 'Key already exists'],
  rootReadOnly: [107, 400, 'Root is read only'],
  dirNotEmpty: [108, 403, 'Directory not empty'],
  unauthorized: [110, 401, 'The request requires user authentication'],
  prevValueRequired: [201, 400, 'PrevValue is Required in POST form'],
  ttlNaN: [202, 400, 'The given TTL in POST form is not a number'],
  indexNaN: [203, 400, 'The given index in POST form is not a number'],
  invalidField: [209, 400, 'Invalid field'],
  invalidForm: [210, 400, 'Invalid POST form'],
  refreshValue: [211, 400, 'Value provided on refresh'],
  refreshTtlRequired: [212, 400, 'A TTL must be provided on refresh'],
  raftInternal: [300, 500, 'Raft Internal Error'],
  indexCleared: [401, 400, 'The event in requested index is outdated and cleared'],
} as const;

export type KeyErrorKind = keyof typeof CATALOG;

export class KeyError extends Error {
  readonly kind: KeyErrorKind;
  readonly errorCode: number;
  readonly status: number;
  override readonly cause: string;
  /** The store's index, or 0 if the request did not reach the store. */
  readonly index: number;

  constructor(kind: KeyErrorKind, cause: string, index = 0) {
    const [errorCode, status, message] = CATALOG[kind];
    super(message);
    this.kind = kind;
    this.errorCode = errorCode;
    this.status = status;
    this.cause = cause;
    this.index = index;
  }
}
