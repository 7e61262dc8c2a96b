// Every command and flag that a release's help lists is still listed by this build's.
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { recordedSurface } from './recordings.ts';
import { helpOf, namesIn } from './surface.ts';

const ROOT = join(import.meta.dirname, '../../..');

it('the current build keeps the commands and flags of every release', async () => {
  const { commands } = recordedSurface();
  const lost: string[] = [];
  for (const [command, names] of Object.entries(commands)) {
    const help = await helpOf(ROOT, command);
    // An unknown command may print its parent's help.
    expect(help, command).toContain(command.split(' ').slice(1).join(' ').replace('options', ''));
    const listed = new Set(namesIn(help));
    for (const name of names) if (!listed.has(name)) lost.push(`${command} ${name}`);
  }
  // The server still accepts these two, and ignores them.
  expect(lost).toEqual(['etcd --ext-open-member-list', 'etcd --ext-old-patroni']);
  expect(Object.values(commands).flat().length).toBeGreaterThan(450);
});
