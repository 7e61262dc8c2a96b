/** Errors of the backend. Each one names the file or directory that caused it. */

import { errorCode, errorMessage, firstError } from '../base/errors.ts';

/** `corrupt` can be repaired from the WAL or a peer; `format` needs a newer release. */
type EngineErrorKind = 'locked' | 'corrupt' | 'format' | 'unreadable' | 'failed';

const TEXTS: Readonly<Record<EngineErrorKind, string>> = {
  locked: 'another process uses the database in',
  corrupt: 'the database is corrupt in',
  format: 'unsupported storage format in',
  unreadable: 'cannot open the database in',
  failed: 'the database failed in',
};

/** The backend cannot be opened, read or written. */
export class EngineError extends Error {
  override readonly name = 'EngineError';
  /** What went wrong. `locked` means that a member or etcdutl is using the data directory. */
  readonly kind: EngineErrorKind;
  /** The file at fault, or its directory if the file is not known. */
  readonly path: string;

  constructor(kind: EngineErrorKind, path: string, cause: unknown) {
    super(`${TEXTS[kind]} ${path}: ${errorMessage(cause)}`, { cause });
    this.kind = kind;
    this.path = path;
  }
}

export function corrupt(path: string, reason: string): EngineError {
  return new EngineError('corrupt', path, reason);
}

export function isCorrupt(error: unknown): error is EngineError & { readonly kind: 'corrupt' } {
  return error instanceof EngineError && error.kind === 'corrupt';
}

export function nullIfCorrupt(error: unknown): null {
  if (isCorrupt(error)) return null;
  throw error;
}

/** Classifies an error from LevelDB or the file system. */
export function engineError(
  path: string,
  thrown: unknown,
  otherwise: EngineErrorKind,
): EngineError {
  const error = firstError(thrown);
  if (error instanceof EngineError) return error;
  const reason = (Error.isError(error) ? error.cause : undefined) ?? error;
  const code = errorCode(reason);
  if (code === 'LEVEL_LOCKED') return new EngineError('locked', path, reason);
  return new EngineError(code === 'LEVEL_CORRUPTION' ? 'corrupt' : otherwise, path, reason);
}

/** Classifies an error from reading a file that must exist. A bad sector counts as damage. */
export function readError(path: string, error: unknown): EngineError {
  if (isMissing(error)) return corrupt(path, 'the file is missing');
  return engineError(path, error, errorCode(error) === 'EIO' ? 'corrupt' : 'unreadable');
}

export function isMissing(error: unknown): boolean {
  return errorCode(error) === 'ENOENT';
}
