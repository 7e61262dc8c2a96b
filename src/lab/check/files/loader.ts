/**
 * Lets Patroni's own loader read the user's files. The lab gives Patroni a rewritten copy, which
 * lacks what only PyYAML refuses, such as a tab before a comment.
 */

import { readFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { run } from '../../cluster/programs.ts';
import { notInstalled } from '../../cluster/setup.ts';
import { labError } from '../../config/directory.ts';
import { findOddSpace } from '../../config/user-config.ts';
import type { Caveat } from '../../scenario/result.ts';
import { warning } from '../classes.ts';

/** Returns a fault if Patroni cannot load the file or directory. Throws if Patroni cannot run. */
export async function loadingFaults(path: string, patroni = 'patroni'): Promise<Caveat[]> {
  const program = patroni.includes('/')
    ? join(dirname(resolve(patroni)), 'patronictl')
    : 'patronictl';
  const variables = Object.entries(process.env).filter(([name]) => !name.startsWith('PATRONI'));
  const env = { ...Object.fromEntries(variables), LC_ALL: 'C.UTF-8' };
  try {
    // Safety: without the name of a cluster, this command loads the file and connects to nothing.
    await run(program, ['-c', resolve(path), 'version'], { env });
    return [];
  } catch (error) {
    const { code, message, stderr = '' } = Object(error);
    if (code === 'ENOENT' && program === 'patronictl') throw notInstalled('Patroni');
    if (!stderr.includes('patroni/config.py') || /^PermissionError/m.test(stderr)) {
      const cause = message.trim().split('\n').at(-1);
      throw labError(`cannot load ${path} with the patronictl of ${patroni}: ${cause}`);
    }
    // A later error is about the settings, which the lab gives Patroni with the node's variables.
    if (!stderr.includes(', in _load_config')) return [];
    // Safety: Python's message can quote a password, so only its class and place are reported.
    const kind = stderr.match(/^[\w.]+(Error|Exception)\b/gm)?.at(-1) ?? 'an error';
    const [, file = path, place] =
      [...stderr.matchAll(/in "(.+)", (line \d+, column \d+)/g)].at(-1) ?? [];
    const where = place === undefined ? '' : ` at ${place}`;
    const space = place && findOddSpace(readFileSync(file, 'utf8').replace(/^\ufeff/, ''));
    const text = `Patroni cannot load ${file}: it exits with ${kind}${where}.`;
    return [warning('unloadable', space ? `${text} Its ${space}.` : text)];
  }
}
