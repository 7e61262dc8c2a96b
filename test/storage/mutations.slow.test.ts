// Each planted bug fails its test at the expected assertion. Without a patch, those tests are part
// of the unit and slow suites.
/** @module-tag ci-long */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { MUTATIONS } from './mutations.ts';

it.each(Object.entries(MUTATIONS))(
  'a test catches the planted bug that %s',
  async (_, mutation) => {
    const args = [join(import.meta.dirname, 'run-mutation.mjs'), JSON.stringify(mutation)];
    // Vitest's cache would serve the modules of an earlier run, which had another patch.
    const env = { ...process.env, VITEST_FS_MODULE_CACHE: 'false' };
    const options = { cwd: join(import.meta.dirname, '../..'), env, timeout: 240_000 };
    const { stdout } = await promisify(execFile)(process.execPath, args, options);
    expect(JSON.parse(stdout)).toEqual({
      isPlanted: true,
      failures: [expect.stringContaining(mutation.failure)],
    });
  },
);
