// The recorded data directories agree with real builds of the releases. UPDATE=1 records them again.
import { execFileSync } from 'node:child_process';
import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { builtRelease, commitOf } from '../support/releases.mjs';
import { fill, startMember } from './member.ts';
import { ARCHIVE, digestOf, recordedData, WITH_DATA } from './recorded.ts';
import { scratch } from './rows.ts';

const TIMEOUT = { timeout: 1_200_000 };

/** Each directory has data from before a clean stop, and more from before a crash. */
async function record(): Promise<void> {
  const work = await scratch(onTestFinished);
  for (const version of WITH_DATA) {
    const dataDir = join(work, commitOf(version));
    for (const [round, signal] of (['SIGTERM', 'SIGKILL'] as const).entries()) {
      const { client, stop } = await startMember(dataDir, await builtRelease(version));
      await fill(client, round);
      writeFileSync(`${dataDir}.sha256`, await digestOf(client));
      await stop(signal);
    }
  }
  const flags = ['--sparse', '--mtime=@0', '--owner=0', '--group=0', '--numeric-owner'];
  execFileSync('tar', [...flags, '-cJf', ARCHIVE, ...readdirSync(work)], { cwd: work });
}

it('each release reads the expected data from its recorded data directory', TIMEOUT, async () => {
  if (process.env['UPDATE']) await record();
  for (const version of WITH_DATA) {
    const { dataDir, digest } = await recordedData(version);
    const { client, stop } = await startMember(dataDir, await builtRelease(version));
    expect(await digestOf(client), version).toBe(digest);
    await stop();
  }
});
