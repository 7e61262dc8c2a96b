// What the README's first command prints while it builds. It runs in a copy of the sources, because
// other tests use dist/.
import { spawnSync } from 'node:child_process';
import {
  appendFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';

const ROOT = join(import.meta.dirname, '../..');
const SOURCES = [
  'src',
  'scripts',
  'package.json',
  'rolldown.config.ts',
  'tsconfig.json',
  'tsconfig.build.json',
];

let copy: string;

beforeEach(() => {
  copy = mkdtempSync(join(tmpdir(), 'etcd-build-'));
  for (const name of SOURCES) cpSync(join(ROOT, name), join(copy, name), { recursive: true });
  mkdirSync(join(copy, 'node_modules'));
  // The build writes to .cache, so the copy must not share it.
  for (const name of readdirSync(join(ROOT, 'node_modules')).filter((one) => one !== '.cache')) {
    symlinkSync(join(ROOT, 'node_modules', name), join(copy, 'node_modules', name));
  }
});
afterEach(() => rmSync(copy, { recursive: true }));

/** Runs the command up to `npm start`. The hook that `npm ci` runs stands in for `npm ci`. */
function runFirstCommand() {
  const readme = readFileSync(join(ROOT, 'README.md'), 'utf8');
  const command = /^npm ci(.*) && npm start\b/m.exec(readme);
  if (command === null) throw new Error('README.md does not have the command');
  const script = `(npm run --silent prepare${command[1]}) 2>&1`;
  const { status, stdout } = spawnSync('sh', ['-c', script], { cwd: copy, encoding: 'utf8' });
  return { status, output: stdout };
}

it("the README's first command builds dist/ and prints only one summary line", () => {
  expect(runFirstCommand()).toEqual({
    status: 0,
    output: expect.stringMatching(/^Built dist\/ in [\d.]+ s\n$/),
  });
  expect(existsSync(join(copy, 'dist/etcd.js'))).toBe(true);
});

it.each([
  ['an error of tsc', 'index.ts', 'const = ;', 1, /src\/index\.ts.*error TS1134/],
  [
    'an error of Rolldown',
    'etcd.ts',
    "import './missing.ts';",
    1,
    /resolve.*missing.*src\/etcd\.ts/,
  ],
  ['a warning of Rolldown', 'etcd.ts', "eval('0');", 0, /direct `eval`.*src\/etcd\.ts/s],
])('the build prints %s with the name of the source file', (_, file, code, status, message) => {
  appendFileSync(join(copy, 'src', file), code);
  const result = runFirstCommand();
  expect(result).toEqual({ status, output: expect.stringMatching(message) });
  expect(result.output.includes('Built dist/')).toBe(status === 0);
});
