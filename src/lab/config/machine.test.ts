import { expect, it } from 'vitest';
import { misfitOf } from './machine.ts';

const MACHINE = {
  libraries: ['here'],
  locales: ['en_US.utf8'],
  postgresMajor: 15,
  buffersBytesMax: 2 ** 30,
};

it('the lab removes libraries from shared_preload_libraries if they are missing or in another directory', () => {
  expect(misfitOf(MACHINE, 'shared_preload_libraries', 'absent, $libdir/here,/opt/here')).toEqual({
    reason: 'this PostgreSQL lacks absent, /opt/here',
    value: '$libdir/here',
  });
});

it.each([
  ['locale', 'en_US.UTF-8', 'de_DE.UTF-8'],
  ['lc_messages', '', 'de_DE.UTF-8'],
  ['locale-provider', 'icu', 'builtin'],
  ['huge_pages', 'try', true],
  ['shared_buffers', '1GB', '64GB'],
  ['wal_buffers', '16MB', '1.5GB'],
])(
  'for the PostgreSQL setting %s, the lab accepts %j and rejects %j as unsupported on the machine',
  (name, fitting, other) => {
    expect(misfitOf(MACHINE, name, fitting)).toBeUndefined();
    expect(misfitOf(MACHINE, name, other)).toEqual({ reason: expect.any(String) });
  },
);
