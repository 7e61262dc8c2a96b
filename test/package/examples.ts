// Runs a project of examples/ as its README says, outside the checkout.
import { cp, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import { NPM_INSTALL, pack, run } from './installation.ts';

/** Returns a copy of the example with the tarball installed. It is removed after the test. */
export async function installedExample(name: string): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'etcd-example-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  await cp(join('examples', name), directory, { recursive: true });
  await run([...NPM_INSTALL, await pack('.', directory)], directory);
  return directory;
}
