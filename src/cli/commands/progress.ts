/** A progress bar for long operations. It is drawn only on a terminal. */

import { humanBytes } from '../../go-forms/human-bytes.ts';
import { systemClock } from '../../platform/clock.ts';

interface Progress {
  /** Adds `amount` to the completed work. */
  advance(amount: number): void;
  /** Erases the bar. */
  end(): void;
}

interface Terminal {
  readonly isTTY?: boolean;
  readonly write: (text: string) => unknown;
}

const BAR_COLUMNS = 30;
const REDRAW_MS = 100;
/** The delay before the first draw, so that short operations show no bar. */
const FIRST_DRAW_DELAY_MS = 300;
const CLEAR_LINE = '\r\x1b[K';

/** Creates a progress bar. `show` formats `total` for display, by default as a size in bytes. */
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
  let nextDraw = now() + FIRST_DRAW_DELAY_MS;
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
