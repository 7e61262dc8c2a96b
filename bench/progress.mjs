// Shows progress on stderr: a bar on a terminal, otherwise a line per step.

const BAR_WIDTH = 20;

/** @param {number} steps */
export function progress(steps) {
  const { stderr } = process;
  const startedMs = performance.now();
  let done = 0;
  const clear = () => {
    if (!stderr.isTTY) return;
    stderr.cursorTo(0);
    stderr.clearLine(0);
  };
  return {
    /** @param {string} what the step that begins now */
    step(what) {
      const bar = '#'.repeat((done / steps) * BAR_WIDTH).padEnd(BAR_WIDTH, '.');
      const seconds = Math.round((performance.now() - startedMs) / 1000);
      const text = `${++done}/${steps} ${seconds} s  ${what}`;
      clear();
      stderr.write(stderr.isTTY ? `[${bar}] ${text}` : `${text}\n`);
    },
    end: clear,
  };
}
