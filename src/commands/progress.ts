/** How far long work has come: a bar on a terminal, and nothing elsewhere. */

import { humanBytes } from '../go-forms/human-bytes.ts';
import { systemClock } from '../platform/clock.ts';

export interface Progress {
  /** So much more is done. */
  advance(amount: number): void;
  /** Takes the bar away again. */
  end(): void;
}

export interface Terminal {
  readonly isTTY?: boolean;
  readonly write: (text: string) => unknown;
}

const BAR_COLUMNS = 30;
const REDRAW_MS = 100;
/** Work that ends sooner shows no bar. */
const PATIENCE_MS = 300;
const CLEAR_LINE = '\r\x1b[K';

/** `show`: what is counted, bytes where nothing else is said. */
export function progressOf(
  label: string,
  total: number,
  terminal: Terminal,
  now: () => number = systemClock.monotonic,
  show: (total: number) => string = humanBytes,
): Progress {
  if (terminal.isTTY !== true) return { advance() {}, end() {} };
  let done = 0;
  let isDrawn = false;
  let nextDraw = now() + PATIENCE_MS;
  return {
    advance(amount) {
      done += amount;
      if (now() < nextDraw) return;
      nextDraw = now() + REDRAW_MS;
      isDrawn = true;
      terminal.write(`${CLEAR_LINE}${barOf(label, done, total, show)}`);
    },
    end() {
      if (isDrawn) terminal.write(CLEAR_LINE);
    },
  };
}

function barOf(
  label: string,
  done: number,
  total: number,
  show: (total: number) => string,
): string {
  const share = total === 0 ? 1 : Math.min(1, done / total);
  const bar = '#'.repeat(Math.round(share * BAR_COLUMNS)).padEnd(BAR_COLUMNS, '.');
  const percent = String(Math.floor(share * 100)).padStart(3);
  return `${label} [${bar}] ${percent}% of ${show(total)}`;
}
