/** The kit's reference pages keep their promises: each example runs, with the tests that it has. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { Etcd3 } from 'etcd3';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import * as face from '../../src/index.ts';
import { test, useEtcd } from '../../src/vitest.ts';
import { blocksOf } from '../support/markdown.ts';

const MODULES: Readonly<Record<string, Readonly<Record<string, unknown>>>> = {
  'etcd-node': face,
  'etcd-node/node-test': { useEtcd },
  'etcd-node/vitest': { test },
  etcd3: { Etcd3 },
  'node:test': { after: afterAll, afterEach, before: beforeAll, beforeEach, test: it },
  'node:assert/strict': { default: assert },
  vitest: { expect },
};
const IMPORT = /^import (\w+|\{ [^}]* \}) from '([^']+)';.*\n/gm;
const AsyncFunction = (async () => undefined).constructor as FunctionConstructor;

const guide = ['testing/manual-time', 'testing/embedded', 'reference/test-kit']
  .map((name) => readFileSync(new URL(`../../docs/${name}.md`, import.meta.url), 'utf8'))
  .join('');

let chapter = 'Manual time';
for (const { kind, text: code } of blocksOf(guide)) {
  if (kind === 'heading') chapter = code;
  if (kind !== 'js') continue;
  const names: string[] = [];
  const values: unknown[] = [];
  for (const [, imported = '', from = ''] of code.matchAll(IMPORT)) {
    const known = must(MODULES[from], from);
    for (const [, name = '', alias = name] of imported.matchAll(/(\w+)(?: as (\w+))?/g)) {
      names.push(alias);
      values.push(imported === name ? known['default'] : must(known[name], name));
    }
  }
  const source = code.replaceAll(IMPORT, '');
  describe(chapter, () => {
    if (/^(test|clusterTest)\(/m.test(source)) new Function(...names, source)(...values);
    else
      it('the code example in this section runs without an error', () =>
        new AsyncFunction(...names, source)(...values));
  });
}
