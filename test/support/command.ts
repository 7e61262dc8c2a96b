// Runs a command-line tool inside the test's process.
import type { Program } from '../../src/cli/commands/command.ts';
import { execute } from '../../src/cli/commands/command-line.ts';

export async function runCommand(program: Program, words: readonly string[]) {
  let [stdout, stderr] = ['', ''];
  const code = await execute(program, words, {
    out: (text) => {
      stdout += Buffer.from(text).toString();
    },
    err: (text) => {
      stderr += text;
    },
  });
  return { code, stdout, stderr };
}
