import { expect, it } from 'vitest';
import { withoutUrlPasswords } from './url-passwords.ts';

it.each([
  ['http://u:pw@a:1', 'http://u:***@a:1'],
  ['has "https://ann@b.c:p@w/d:=,x@a"', 'has "https://ann@b.c:***@a"'],
  [
    'a=http://a:1,b=http://u:12@b:1,http://v:pw@c:1',
    'a=http://a:1,b=http://u:***@b:1,http://v:***@c:1',
  ],
  ['--endpoints=u:p/w@a:1,b:2,v:pw@[::1]:3', '--endpoints=u:***@a:1,b:2,v:***@[::1]:3'],
])('the passwords of %s are hidden', (text, shown) => {
  expect(withoutUrlPasswords(text)).toBe(shown);
});

it.each([
  'key:"user:ann@example.com"',
  'http://a:2379/v2/keys/ann@example.com',
  'http://ann@[::1]:2379',
  'unix:@socket:1',
  'file:///app/node_modules/@scope/a.js:1:2',
  'C:\\app\\node_modules\\@scope\\a.js:1:2',
])('%s stays as it is', (text) => {
  expect(withoutUrlPasswords(text)).toBe(text);
});

// A client chooses the keys that are logged. With quadratic work, these would never finish.
it.each(['a', 'a:', 'a:@', '://a:', ',a:', '=a:'])('a long run of %s is read', (part) => {
  const text = `${part.repeat(1_000_000)} @`;
  expect(withoutUrlPasswords(text).endsWith(' @')).toBe(true);
});
