/**
 * `etcdctl du` counts keys and bytes by prefix. As in du(1), a prefix is listed after the prefixes
 * below it, so rows are printed as the keys arrive, and memory does not grow with the key count.
 */

import { isUtf8 } from 'node:buffer';
import { bytesFromKey, type Key } from '../../base/types.ts';
import { keyOf, keyTextOf, rangeOf } from '../../client/kv/pairs.ts';
import type { KeySize } from '../../codec/gen/extpb.ts';
import { goQuoteBytes } from '../../config/go-text.ts';
import { humanBytes } from '../../go-forms/human-bytes.ts';
import { type Call, type Command, CommandError, Exit } from '../commands/command.ts';
import { int } from '../commands/flags.ts';
import { tableText } from '../commands/table.ts';
import { withCluster } from './cluster.ts';
import { completeKeys, separatorFlag } from './folders.ts';
import { ADDITIONS } from './groups.ts';
import { RESPONSE_BYTES_MAX, type SizesPage, sizesOf } from './key-sizes.ts';

interface Row {
  readonly prefix: Key;
  keys: number;
  liveBytes: number;
  historyBytes: number;
}

type Source = Pick<SizesPage, 'revision' | 'hasHistory'>;

interface Printer {
  rows(rows: readonly Row[]): void;
  end(total: Row): void;
}

/** Limit: the most rows in table output, which is buffered until the column widths are known. */
const TABLE_ROWS_MAX = 10_000;

const badArgs = (problem: string): CommandError => new CommandError(Exit.BAD_ARGS, problem);

export const duCommand: Command = {
  use: 'du [options] [prefix]',
  short: 'Shows the number of keys and their size by prefix',
  long: `Shows the number of keys and their size by prefix. The last row is the total.

Sizes are the bytes of keys and values. History is what a compaction would discard: overwritten
values and deleted keys. Only etcd-node reports it. Needs read permission for the whole prefix.`,
  examples: '  etcdctl du /registry/ --depth 2',
  group: ADDITIONS,
  isExtra: true,
  flags: [
    int('depth', 'Levels below the prefix to list; 0 shows only the total', 1),
    separatorFlag,
  ],
  complete: completeKeys,
  takesBytes: () => true,
  run: (given) =>
    withCluster(withResponseLimit(given), async (cluster) => {
      const { call } = cluster;
      const [prefix = '', ...more] = call.args;
      if (more.length > 0) throw badArgs('du takes at most one prefix');
      const depth = Number(call.flag('depth'));
      if (depth < 0) throw badArgs('--depth must not be negative');
      if (call.flag('separator') === '') throw badArgs('--separator must not be empty');
      const format = call.flag('write-out');
      const newPrinter = PRINTERS[format];
      if (newPrinter === undefined) {
        throw new CommandError(Exit.BAD_FEATURE, `${format} not supported as output format`);
      }
      const tally = new Tally(keyOf(prefix), keyOf(call.flag('separator')), depth);
      let printer: Printer | undefined;
      for await (const page of sizesOf(cluster.connection(), rangeOf({ prefix }))) {
        printer ??= newPrinter(call.out, page);
        printer.rows(page.sizes.flatMap((size) => tally.add(size)));
      }
      printer?.rows(tally.close());
      printer?.end(tally.total);
    }),
};

function withResponseLimit(call: Call): Call {
  const isDefault = (name: string): boolean => name === 'max-recv-bytes' && !call.isGiven(name);
  return { ...call, flag: (name) => (isDefault(name) ? `${RESPONSE_BYTES_MAX}` : call.flag(name)) };
}

/** Adds up sizes that arrive in key order. */
class Tally {
  readonly total: Row;
  readonly #separator: Key;
  readonly #depth: number;
  /** The rows of the latest key's prefixes, shortest first. Later keys may still add to them. */
  readonly #open: Row[] = [];

  constructor(prefix: Key, separator: Key, depth: number) {
    this.total = emptyRow(prefix);
    this.#separator = separator;
    this.#depth = depth;
  }

  /**
   * Adds a key to the totals of its prefixes. Returns the totals that are now final: keys arrive in
   * order, so an earlier prefix that this key lacks cannot occur again.
   */
  add({ key, liveBytes, historyBytes }: KeySize): readonly Row[] {
    const open = this.#open;
    const separator = this.#separator;
    const closed = this.close(open.findLastIndex(({ prefix }) => key.startsWith(prefix)) + 1);
    // A separator right after the prefix starts no level: `/a/b` counts under `/a/`, not `/`.
    const { length } = this.total.prefix;
    const first = key.startsWith(separator, length) ? length + separator.length : length;
    while (open.length < this.#depth) {
      const at = key.indexOf(separator, open.at(-1)?.prefix.length ?? first);
      if (at < 0) break;
      open.push(emptyRow(key.slice(0, at + separator.length) as Key));
    }
    for (const row of [this.total, ...open]) {
      row.keys += liveBytes > 0 ? 1 : 0;
      row.liveBytes += liveBytes;
      row.historyBytes += historyBytes;
    }
    return closed;
  }

  close(kept = 0): readonly Row[] {
    return this.#open.splice(kept).reverse();
  }
}

function emptyRow(prefix: Key): Row {
  return { prefix, keys: 0, liveBytes: 0, historyBytes: 0 };
}

type NewPrinter = (out: Call['out'], source: Source) => Printer;

const simple: NewPrinter = (out, { hasHistory }) => {
  const line = ({ prefix, keys, liveBytes, historyBytes }: Row): string =>
    `${keys}\t${liveBytes}\t${hasHistory ? historyBytes : '-'}\t${shown(prefix)}\n`;
  out('KEYS\tLIVE\tHISTORY\tPREFIX\n');
  return { rows: (rows) => out(rows.map(line).join('')), end: (total) => out(line(total)) };
};

const json: NewPrinter = (out, { revision, hasHistory }) => {
  const object = ({ prefix, keys, liveBytes, historyBytes }: Row): string =>
    JSON.stringify({
      prefix: keyTextOf(prefix),
      keys,
      live_bytes: liveBytes,
      history_bytes: hasHistory ? historyBytes : null,
    });
  let count = 0;
  out(`{"revision":${revision},"prefixes":[`);
  return {
    rows: (rows) => out(rows.map((row) => (count++ === 0 ? '' : ',') + object(row)).join('')),
    end: (total) => out(`],"total":${object(total)}}\n`),
  };
};

const table: NewPrinter = (out, { hasHistory }) => {
  const kept: (readonly string[])[] = [];
  const cells = ({ prefix, keys, liveBytes, historyBytes }: Row): readonly string[] => [
    shown(prefix),
    String(keys),
    humanBytes(liveBytes),
    hasHistory ? humanBytes(historyBytes) : '-',
  ];
  return {
    rows(rows) {
      if (kept.length + rows.length > TABLE_ROWS_MAX) {
        const advice = 'use a smaller --depth, a longer prefix or another output format';
        throw badArgs(`a table is limited to ${TABLE_ROWS_MAX} prefixes: ${advice}`);
      }
      kept.push(...rows.map(cells));
    },
    end: (total) =>
      out(
        tableText({
          columns: ['prefix', 'keys', 'live', 'history'],
          rows: [...kept, cells(total)],
        }),
      ),
  };
};

const PRINTERS: Readonly<Record<string, NewPrinter>> = { simple, json, table };

/** Formats a prefix, quoting it if it is empty, not UTF-8, or has quotes or control characters. */
function shown(prefix: Key): string {
  const bytes = bytesFromKey(prefix);
  const plain = bytes.toString();
  return isUtf8(bytes) && /^[^\p{Cc}"]+$/u.test(plain) ? plain : goQuoteBytes(prefix);
}
