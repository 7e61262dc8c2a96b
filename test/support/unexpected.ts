// Set up before every test file: a test fails when a boundary has met an exception meanwhile, so
// that no bug hides behind it. A test that provokes one takes it.
import { afterEach, expect } from 'vitest';
import { Boundary } from '../../src/base/boundary.ts';
import { silentLog } from '../../src/log/log.ts';

const errors: unknown[] = [];
const { met } = Boundary.prototype;

Boundary.prototype.met = function (where, error) {
  errors.push(error);
  met.call(this, where, error);
};

/** What boundaries have met since the last call. */
export function takeUnexpected(): unknown[] {
  return errors.splice(0);
}

export function quietBoundary(): Boundary {
  return new Boundary(silentLog());
}

afterEach(() => {
  expect(takeUnexpected(), 'met by a boundary').toEqual([]);
});
