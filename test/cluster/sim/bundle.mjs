// Bundles the simulation and the server's source into one module that Node can import, optionally
// with patches that plant a bug.

import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { rolldown } from 'rolldown';
import { patching } from '../../support/patches.mjs';

/** @typedef {import('../../support/patches.mjs').Patch} Patch */

/**
 * @param {string} entry a file in this directory
 * @param {readonly Patch[]} [patches]
 * @returns {Promise<Record<string, unknown>>} what the entry exports
 */
export async function load(entry, patches = []) {
  const applied = new Set();
  const dir = await mkdtemp(join(tmpdir(), 'sim-'));
  try {
    const bundle = await rolldown({
      input: join(import.meta.dirname, entry),
      platform: 'node',
      checks: { sourcemapBroken: false },
      plugins: [patching(patches, applied)],
    });
    await bundle.write({ dir, format: 'esm', entryFileNames: 'sim.mjs', sourcemap: 'inline' });
    await bundle.close();
    if (applied.size !== patches.length) throw new Error('a file to change was not part of it');
    return await import(pathToFileURL(join(dir, 'sim.mjs')).href);
  } finally {
    await rm(dir, { recursive: true });
  }
}
