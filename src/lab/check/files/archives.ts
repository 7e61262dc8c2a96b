/** Protects a real WAL archive from the user's commands when they run without the sandbox. */

import { existsSync, readdirSync, statSync } from 'node:fs';
import { dirname } from 'node:path';
import { pathsIn } from '../../config/commands.ts';
import { isOn } from '../../config/features.ts';
import type { LabOptions } from '../../config/options.ts';
import { ROLES } from '../../config/roles.ts';
import { patched, readConfig } from '../../config/user-config.ts';
import { type NodeFile, parameterOf } from './cluster-files.ts';

export const isArchiving = (file: Pick<NodeFile, 'settings'>): boolean =>
  ROLES.map((role) => parameterOf(file, 'archive_mode', role)).some(
    (mode) => isOn(mode) || /^always$/i.test(String(mode)),
  );

/**
 * Safety: throws if the user's commands would write into a directory that holds WAL. A lab is
 * always a new cluster, so that WAL belongs to another cluster.
 */
export function checkArchives(file: Pick<NodeFile, 'settings'>): void {
  const commands = ['archive_cleanup_command', 'recovery_end_command'];
  if (isArchiving(file)) commands.push('archive_command');
  const texts = commands.flatMap((name) => ROLES.map((role) => parameterOf(file, name, role)));
  for (const path of pathsIn(texts.join(' '))) {
    const dir = [path, dirname(path)].find((one) => existsSync(one) && statSync(one).isDirectory());
    if (dir === undefined || !readdirSync(dir).some((name) => /0000[\dA-F]{20}/.test(name)))
      continue;
    throw new Error(
      `your commands would write into ${dir}, which holds another cluster's WAL: name an empty directory, or use the check's sandbox`,
    );
  }
}

/** Makes that check for each node of a new lab. */
export function checkLabArchives(options: Omit<LabOptions, 'dir'>): void {
  const { allowCommands, config, overrides = {}, nodeOverrides = {} } = options;
  if (!allowCommands) return;
  const shared = patched(options.settings ?? (config ? readConfig(config) : {}), overrides);
  for (const own of [{}, ...Object.values(nodeOverrides)]) {
    checkArchives({ settings: patched(shared, own) });
  }
}
