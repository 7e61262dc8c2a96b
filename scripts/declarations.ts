/**
 * Build plugin that publishes the declarations reachable from the entry points. A declaration file
 * describes either an ES module or a CommonJS one, so each goes to both dist/esm and dist/cjs.
 */

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { posix } from 'node:path';
import type { Plugin } from 'rolldown';
import { documentedOptions } from './option-comments.ts';
import { reachableDeclarations } from './reachable-declarations.ts';

const TSC_OUTPUT = 'node_modules/.cache/declarations';
const ENTRY_POINTS = ['index', 'node-test', 'jest', 'vitest'];
/** A bundler may skip any other file of dist/ if none of its exports is used. */
const SIDE_EFFECTS = ['*.js', '*.cjs', ...ENTRY_POINTS.map((name) => `${name}.mjs`)];

export function declarations(): Plugin {
  return {
    name: 'declarations',
    writeBundle({ dir = '.' }) {
      const emit = (name: string, text: string): void => {
        mkdirSync(posix.join(dir, posix.dirname(name)), { recursive: true });
        writeFileSync(posix.join(dir, name), text);
      };
      emit('package.json', `${JSON.stringify({ type: 'commonjs', sideEffects: SIDE_EFFECTS })}\n`);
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
