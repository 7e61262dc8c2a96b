// What lets a test run a program as the packages do. .ci/stage sets the variables that are read here.
import { join } from 'node:path';

/** The settings that the executable and the packages' launcher give a member. */
export const SHIPPED_SETTINGS = { MALLOC_ARENA_MAX: '1', NODE_OPTIONS: '--max-semi-space-size=8' };

/** The shipped settings that this process has. Other values, such as a debugger's, are left out. */
export function inheritedSettings(): NodeJS.ProcessEnv {
  const settings = Object.entries(SHIPPED_SETTINGS);
  return Object.fromEntries(settings.filter(([name, value]) => process.env[name] === value));
}

/** The executable of the unpacked archive in TEST_ARCHIVE, or else this build on this Node. */
export function commandOf(name: 'etcd' | 'etcdctl'): readonly [string, ...string[]] {
  const archive = process.env['TEST_ARCHIVE'];
  if (archive !== undefined) return [join(archive, name)];
  return [process.execPath, join(import.meta.dirname, `../../dist/${name}.js`)];
}
