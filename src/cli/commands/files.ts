/** Helpers for user-supplied paths, with the error messages of Go's `os` package. */

import { type Stats, statSync } from 'node:fs';
import { goReason } from '../../go-forms/errno.ts';

/** Like `statSync`, but throws with Go's error message. */
export function statOf(path: string): Stats {
  try {
    return statSync(path);
  } catch (error) {
    throw pathError('stat', path, error);
  }
}

export function exists(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) !== undefined;
  } catch {
    return true;
  }
}

export function pathError(operation: string, path: string, cause: unknown): Error {
  return new Error(`${operation} ${path}: ${goReason(cause)}`, { cause });
}

/** Joins the non-empty parts of a path with single slashes, in place of Go's `filepath.Join`. */
export function join(...parts: readonly string[]): string {
  return parts
    .filter((part) => part !== '')
    .join('/')
    .replace(/\/{2,}/g, '/');
}
