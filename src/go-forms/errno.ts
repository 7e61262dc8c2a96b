/** Go's texts for system errors. Those of Node differ, and also name the call and its arguments. */

import { errorCode, errorMessage } from '../base/errors.ts';

const TEXTS: Readonly<Record<string, string>> = {
  EACCES: 'permission denied',
  EADDRINUSE: 'address already in use',
  EADDRNOTAVAIL: 'cannot assign requested address',
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'connection reset by peer',
  EHOSTUNREACH: 'no route to host',
  EISDIR: 'is a directory',
  ENAMETOOLONG: 'file name too long',
  ENETUNREACH: 'network is unreachable',
  ENOENT: 'no such file or directory',
  ENOSPC: 'no space left on device',
  ENOTDIR: 'not a directory',
  EPERM: 'operation not permitted',
  EROFS: 'read-only file system',
  ETIMEDOUT: 'connection timed out',
};

export function errnoText(code: string | undefined): string | undefined {
  return TEXTS[code ?? ''];
}

/** Returns Go's text for the error's code, or else the error's own message. */
export function goReason(error: unknown): string {
  return errnoText(errorCode(error)) ?? errorMessage(error);
}

/** Formats the failure of Go's `os.ReadFile`, which can open a directory but not read it. */
export function readFileError(path: string, error: unknown): string {
  return `${errorCode(error) === 'EISDIR' ? 'read' : 'open'} ${path}: ${goReason(error)}`;
}
