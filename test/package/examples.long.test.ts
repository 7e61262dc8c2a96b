// The npm projects of examples/, installed from the tarball. Needs Go, PostgreSQL and Patroni.
import { readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { expect, it } from 'vitest';
import { referenceProgram } from '../support/go-programs.mjs';
import { freePort } from '../support/ports.ts';
import { installedExample } from './examples.ts';
import { run, TIMEOUT_MS } from './installation.ts';

it('the embedded example passes, and fails if its watch has no start revision', async () => {
  const project = await installedExample('embedded');
  expect(await run(['npm', 'test'], project)).toMatch(/ pass 4\b/);
  const code = join(project, 'registry.js');
  await writeFile(code, (await readFile(code, 'utf8')).replace('.startRevision(next)', ''));
  const failure = { code: 1, stdout: expect.stringMatching(/ fail 1\b/) };
  await expect(run(['npm', 'test'], project)).rejects.toMatchObject(failure);
});

it("the cluster-member example joins Go's etcd as a voter", async () => {
  const project = await installedExample('cluster-member');
  const ports = await Promise.all(Array.from({ length: 4 }, freePort));
  const path = `${dirname(await referenceProgram('etcd'))}:${process.env['PATH']}`;
  const env = ['env', `PATH=${path}`, `PORTS=${ports.join(' ')}`];
  const output = await run([...env, 'npm', 'test'], project);
  expect(output).toContain("etcd-node reads: from Go\nGo's etcd reads: from Node\n");
  expect(output).toMatch(/started\W+node .* false /);
});

it('the patroni-lab example passes as shipped, and fails without synchronous_mode', {
  timeout: TIMEOUT_MS,
}, async () => {
  const project = await installedExample('patroni-lab');
  const report = () => readFile(join(project, 'patroni-results/partition.xml'), 'utf8');
  await run(['npm', 'test'], project);
  expect(await report()).toContain('no-lost-writes');
  expect(await report()).not.toContain('<failure');

  const config = join(project, 'patroni.yml');
  const text = await readFile(config, 'utf8');
  await writeFile(config, text.replace('synchronous_mode: true', 'synchronous_mode: false'));
  await expect(run(['npm', 'test'], project)).rejects.toMatchObject({ code: 1 });
  expect(await report()).toMatch(/no-lost-writes[^>]*>\s*<failure/);
});
