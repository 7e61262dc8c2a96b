// Prints all measurements as one table after the run: this build's, etcd's, and their ratio.
// RESULTS names an output file.

import type { Reporter, TestModule } from 'vitest/node';
import { writeResults } from '../../cluster/support/results.ts';
import type { Figures, Row } from './scale.ts';

const COLUMNS: Readonly<Record<keyof Figures, string>> = {
  ms: 'time ms',
  turnMs: 'longest turn ms',
  ranMs: 'CPU ms',
  gcMs: 'longest gc ms',
  putMaxMs: 'longest put ms',
  putP99Ms: 'p99 put ms',
  residentMiB: 'memory MiB',
};

interface Line {
  readonly what: string;
  ours?: Row['figures'];
  etcd?: Row['figures'];
}

export class Table implements Reporter {
  async onTestRunEnd(modules: readonly TestModule[]): Promise<void> {
    const lines = new Map<string, Line>();
    for (const module of modules) {
      for (const test of module.children.allTests()) {
        for (const { what, side, figures } of test.meta().rows ?? []) {
          const name = `${test.parent.type === 'suite' ? test.parent.name : ''}: ${what}`;
          const line = lines.get(name) ?? { what: name };
          lines.set(name, line);
          line[side] = figures;
        }
      }
    }
    if (lines.size === 0) return;
    process.stdout.write(`\n${tableOf([...lines.values()])}\n`);
    await writeResults('scale', { columns: COLUMNS, lines: [...lines.values()] });
  }
}

/** In Markdown, so that it can be quoted as it is. */
export function tableOf(lines: readonly Line[]): string {
  const titles = ['ours / etcd (ratio)', ...Object.values(COLUMNS)];
  const rows = lines.map(({ what, ours, etcd }) => {
    const cells = Object.keys(COLUMNS).map((column) => cell(column as keyof Figures, ours, etcd));
    return [what, ...cells];
  });
  const widths = titles.map((title, i) =>
    Math.max(title.length, ...rows.map((row) => row[i]?.length ?? 0)),
  );
  const text = (cells: readonly string[]): string =>
    `| ${cells.map((one, i) => one.padEnd(widths[i] ?? 0)).join(' | ')} |`;
  const rule = widths.map((width) => '-'.repeat(width));
  return [text(titles), text(rule), ...rows.map(text)].join('\n');
}

function cell(column: keyof Figures, ours: Line['ours'], etcd: Line['etcd']): string {
  const one = figureOf(column, ours);
  const other = figureOf(column, etcd);
  if (typeof one !== 'number' || typeof other !== 'number') {
    return other === null ? `${one ?? ''}` : `${one ?? ''} / ${other}`;
  }
  const ratio = other === 0 ? '' : ` (${(one / other).toPrecision(2)})`;
  return `${one} / ${other}${ratio}`;
}

function figureOf(column: keyof Figures, figures: Line['ours']): number | string | null {
  if (figures === undefined) return null;
  return 'failed' in figures ? 'failed' : figures[column];
}
