// Follows a tutorial in a directory that holds only the tarball or wheel of the current build.
import { readFile } from 'node:fs/promises';
import { expect } from 'vitest';
import { missingOutput, pageDirectory, runScript, scriptOf } from '../support/page.ts';
import { pack } from './installation.ts';
import { buildPackages } from './staged.ts';

const SURROUNDINGS = `
export npm_config_prefer_offline=true npm_config_audit=false npm_config_fund=false NO_COLOR=1
export ETCDCTL_COMMAND_TIMEOUT=60s ETCDCTL_DIAL_TIMEOUT=60s
unset FORCE_COLOR
`;

/** Puts programs that fail in front of Node, whose directory may also have Python or Patroni. */
const WITHOUT_NODE = `
mkdir no-node; ln -s /bin/false no-node/node; ln -s /bin/false no-node/nodejs; PATH=$PWD/no-node:$PATH
`;

/** `varying` matches what differs between runs. `setup` is a command to run first. */
export async function expectTutorial(name: string, varying: RegExp, setup = ''): Promise<void> {
  const page = await readFile(`docs/tutorials/${name}.md`, 'utf8');
  const directory = await pageDirectory();
  const usesWheel = page.includes('.whl');
  if (usesWheel) await buildPackages(directory, 'linux-wheel');
  else await pack('.', directory);
  const surroundings = SURROUNDINGS + (usesWheel ? WITHOUT_NODE : '');
  const output = await runScript(`${surroundings}${setup}\n${scriptOf(page)}`, directory);
  expect(missingOutput(page, output, varying), output).toEqual([]);
  expect(missingOutput(page, '', varying), 'the page shows output').not.toEqual([]);
}
