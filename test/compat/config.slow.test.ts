// Gives the same configuration to this server and to etcd, and compares exit codes, messages and
// effective settings.
import { describe, expect, it } from 'vitest';
import { findBinaries } from './binaries.ts';
import { cases } from './config-cases.ts';
import { start } from './config-run.ts';

const { node, go, exact } = await findBinaries();

describe.runIf(exact)('startup has the same outcome and log lines as in etcd 3.7', () => {
  it.each(cases)('for the configuration case: %s', { timeout: 60_000 }, async (_, tried) => {
    const [ours, theirs] = await Promise.all([start(node, tried), start(go ?? [], tried)]);
    // etcd logs none of these lines (C16, F2 and O29 in docs/reference/compat.md).
    const lines = ours.lines.filter(
      (line) => !/ignoring an unknown setting|etcd-node version|^Unknown command /.test(line),
    );
    // We log an unrecognized variable without its value.
    const expected = theirs.lines.map((line) =>
      line.replace(/("environment-variable":"\w+)=[^"]*/, '$1'),
    );
    expect({ ...ours, lines }).toEqual({ ...theirs, lines: expected });
  });
});
