// The benchmarks and some helpers of the tests are run by Node as they are. Its parser rejects some
// code that the compiler and the bundler accept.
import { globSync, readFileSync } from 'node:fs';
import { stripTypeScriptTypes } from 'node:module';
import { join } from 'node:path';
import { expect, it } from 'vitest';

const ROOT = join(import.meta.dirname, '../..');

it('Node can strip the types of every file that is not a test', () => {
  const files = globSync('{src,bench,scripts,test}/**/*.ts', {
    cwd: ROOT,
    exclude: ['**/*.test.ts', '**/node_modules'],
  });
  expect(files).toContain(join('src', 'index.ts'));
  const rejected = files.flatMap((file) => {
    try {
      stripTypeScriptTypes(readFileSync(join(ROOT, file), 'utf8'));
      return [];
    } catch (error) {
      return `${file}: ${error}`;
    }
  });
  expect(rejected).toEqual([]);
});
