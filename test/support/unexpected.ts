// Setup for every test file: a test fails if an error boundary caught an exception during it, so
// that boundaries hide no bugs. A test that provokes one must consume it.
import { afterEach, expect } from 'vitest';
import { Boundary } from '../../src/base/boundary.ts';
import { silentLog } from '../../src/log/log.ts';

const errors: unknown[] = [];
const { report } = Boundary.prototype;

Boundary.prototype.report = function (where, error) {
  errors.push(error);
  report.call(this, where, error);
};

/** Returns and clears the exceptions that error boundaries have caught. */
export function takeUnexpected(): unknown[] {
  return errors.splice(0);
}

export function quietBoundary(): Boundary {
  return new Boundary(silentLog());
}

afterEach(() => {
  expect(takeUnexpected(), 'met by a boundary').toEqual([]);
});
