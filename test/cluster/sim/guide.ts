/** The programs of docs/testing/simulation.md, which it prints or links to, with and without its fixes. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { ClientError } from '../../../src/client/errors.ts';
import { key, op } from '../../../src/client/kv/txn.ts';
import type { SimulationOptions } from '../../../src/kit/simulation/options.ts';
import { codeOf } from '../../support/markdown.ts';

const PAGE = readDoc('simulation.md');

export const BUGS = [
  bug('A retried increment', /counted 1[1-9] of 10 orders/),
  bug('A write without a fencing check', /invoice \d+ was issued twice/),
  bug('A gap between list and watch', /the router missed a service/),
];

function readDoc(path: string): string {
  return readFileSync(new URL(`../../../docs/testing/${path}`, import.meta.url), 'utf8');
}

function bug(title: string, symptom: RegExp) {
  const section = PAGE.slice(PAGE.indexOf(`## ${title}\n`));
  const beforeFix = section.slice(0, section.indexOf('```diff'));
  const [[printed], [diff]] = [codeOf(beforeFix, 'js'), codeOf(section, 'diff')];
  const linked = /\((simulation\/[\w-]+\.mjs)\)/.exec(beforeFix)?.[1];
  const buggy = printed ?? (linked && readDoc(linked));
  assert(buggy !== undefined && diff !== undefined, `${title} has a program and a fix`);
  const without = (lines: RegExp): string => diff.replace(lines, '').replace(/^./gm, '');
  const fixed = buggy.replace(without(/^\+.*\n/gm), () => without(/^-.*\n/gm));
  assert.notEqual(fixed, buggy, `the fix of ${title} applies`);
  // The output that the section shows: the failure, and then the shrunk schedule.
  const shown = codeOf(beforeFix, 'text').map((text) => `\`\`\`text\n${text}\`\`\`\n`);
  return { title, symptom, buggy, fixed, shown };
}

/** What the program passes to `simulate`. */
export function optionsOf(program: string): SimulationOptions {
  const body = program.replace(/^import .*\n/gm, '').replace(/^await simulate/m, 'return ');
  return new Function('assert', 'ClientError', 'key', 'op', body)(assert, ClientError, key, op);
}
