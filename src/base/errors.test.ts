// A failed cleanup must not hide the first error from the code that reacts to it.
import { runInNewContext } from 'node:vm';
import { expect, it } from 'vitest';
import { goReason } from '../go-forms/errno.ts';
import { silentLog } from '../log/log.ts';
import { DamageBoundary } from '../member/damage-boundary.ts';
import { corrupt, engineError, readError } from '../storage/errors.ts';
import { closing } from './closing.ts';
import { errorCode, errorMessage, errors, firstError } from './errors.ts';

/** Returns what a block throws if it fails with `error`, and two of its files then fail to close. */
function afterFailedCleanups(error: Error): Promise<unknown> {
  const file = () => closing({ close: () => Promise.reject(new Error('cannot close')) });
  const block = async (): Promise<void> => {
    await using _first = file();
    await using _second = file();
    throw error;
  };
  return block().catch((thrown: unknown) => thrown);
}

const withCode = (code: string) => Object.assign(new Error(`${code} in a write`), { code });

it('a full disk keeps its code and its message', async () => {
  const full = withCode('ENOSPC');
  const thrown = await afterFailedCleanups(full);
  expect(thrown).toBeInstanceOf(SuppressedError);
  expect(firstError(thrown)).toBe(full);
  expect(errorCode(thrown)).toBe('ENOSPC');
  expect(errorMessage(thrown)).toBe('ENOSPC in a write');
  expect(goReason(thrown)).toBe('no space left on device');
});

it('damage still counts as damage, for the backend and for a client', async () => {
  const damage = corrupt('db', 'a table is damaged');
  const thrown = await afterFailedCleanups(damage);
  expect(engineError('db', thrown, 'unreadable')).toBe(damage);
  expect(readError('db', await afterFailedCleanups(withCode('EIO'))).kind).toBe('corrupt');
  expect(new DamageBoundary(silentLog()).toClientError('test', thrown)).toBe(errors.storageDamaged);
});

it('an EtcdError still reaches the client', async () => {
  const thrown = await afterFailedCleanups(errors.noSpace);
  expect(new DamageBoundary(silentLog()).toClientError('test', thrown)).toBe(errors.noSpace);
});

it("an error of another realm, as Node's are under Jest, has a code and a message", () => {
  const foreign = runInNewContext(`Object.assign(new Error('no file'), { code: 'ENOENT' })`);
  expect(errorCode(foreign)).toBe('ENOENT');
  expect(errorMessage(foreign)).toBe('no file');
  expect(errorCode('ENOENT')).toBeUndefined();
});
