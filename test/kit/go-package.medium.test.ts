// `etcd-node go-package`. The stage `examples` of .ci/run compiles and uses the copy.
import { spawnSync } from 'node:child_process';
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { expect, it } from 'vitest';
import { pageDirectory } from '../support/page.ts';

function goPackage(cwd: string, ...words: string[]) {
  const args = [resolve('dist/etcd.js'), 'go-package', ...words];
  return spawnSync(process.execPath, args, { cwd, encoding: 'utf8', timeout: 20_000 });
}

it('the go-package command copies the Go test helper into a module, and overwrites an earlier copy', async () => {
  const module = await pageDirectory();
  const path = join(module, 'internal/etcdtest/etcdtest.go');
  expect(goPackage(module).status).toBe(0);
  const copy = readFileSync(path, 'utf8');
  expect(copy).toContain(readFileSync('fixtures/go/etcdtest.go', 'utf8'));
  appendFileSync(path, '// of another release');
  expect(goPackage(module).status).toBe(0);
  expect(readFileSync(path, 'utf8')).toBe(copy);
});

it("the go-package command refuses to overwrite a user's file, and rejects a second directory argument", async () => {
  const module = await pageDirectory();
  writeFileSync(join(module, 'etcdtest.go'), 'package mine');
  const stderr = expect.stringContaining('was not written by this command');
  expect(goPackage(module, '.')).toMatchObject({ status: 1, stderr });
  expect(readFileSync(join(module, 'etcdtest.go'), 'utf8')).toBe('package mine');
  expect(goPackage(module, 'a', 'b').stderr).toContain('unexpected argument b');
});
