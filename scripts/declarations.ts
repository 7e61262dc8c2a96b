/**
 * Build plugin that publishes the declarations reachable from the entry points. A declaration file
 * describes either an ES module or a CommonJS one, so each goes to both dist/esm and dist/cjs.
 */

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { posix } from 'node:path';
import type { Plugin } from 'rolldown';
import { type FlagName, flagNames, settingName, specOf } from '../src/config/flags.ts';
import { reachableDeclarations } from './reachable-declarations.ts';

const TSC_OUTPUT = 'node_modules/.cache/declarations';
const ENTRY_POINTS = ['index', 'node-test', 'jest', 'vitest'];

export function declarations(): Plugin {
  return {
    name: 'declarations',
    // Written directly, because the bundler would print a line for each of these files.
    writeBundle({ dir = '.' }) {
      const emit = (name: string, text: string): void => {
        mkdirSync(posix.join(dir, posix.dirname(name)), { recursive: true });
        writeFileSync(posix.join(dir, name), text);
      };
      emit('package.json', '{"type":"commonjs"}\n');
      emit('esm/package.json', '{"type":"module"}\n');
      for (const [module, text] of publicDeclarations()) {
        emit(`esm/${module}.d.ts`, text);
        emit(`cjs/${module}.d.ts`, text);
      }
    },
  };
}

function* publicDeclarations(): Iterable<readonly [module: string, text: string]> {
  const read = (module: string): string => readFileSync(`${TSC_OUTPUT}/${module}.d.ts`, 'utf8');
  for (const [module, text] of reachableDeclarations(ENTRY_POINTS, read)) {
    yield [module === 'config/options' ? 'config/computed-options' : module, text];
  }
  yield ['config/options', documentedOptions()];
}

/** Editors show no comments for a type computed from the flag table, so list each option. */
function documentedOptions(): string {
  const options = flagNames.filter((name) => name !== 'config-file' && name !== 'version');
  return `import type { Options as Computed } from './computed-options.ts';
export * from './computed-options.ts';
export interface Options extends Computed {
${options.map(documentedOption).join('\n')}
}
`;
}

function documentedOption(name: FlagName): string {
  const { help, kind, default: value } = specOf(name);
  const setting = settingName(name);
  const text = help.replace(/--([a-z]+(?:-[a-z]+)*)/g, (_, flag) => settingName(flag));
  const unit = kind.goType === 'time.Duration' ? ' In milliseconds.' : '';
  const tag = value === '' || typeof value === 'object' ? '' : ` @default ${JSON.stringify(value)}`;
  return `    /** ${text}${unit}${tag} */
    readonly ${setting}?: Required<Computed>['${setting}'];`;
}
