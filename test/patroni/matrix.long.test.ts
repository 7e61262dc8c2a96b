// `lab patroni check` agrees with the manuals on nine configurations. FULL=1 runs all failures.
// PATRONI is the program, RUNS the number of runs of each, and RESULTS a directory to keep them in.
import { spawnSync } from 'node:child_process';
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'vitest';
import { IS_FULL } from '../support/full.ts';
import { isInstalled } from '../support/patroni-lab.ts';
import { MATRIX } from '../support/patroni-matrix.ts';
import { patroniFile, startCheck } from '../support/patroni-scenario.ts';

const { PATRONI = 'patroni', RUNS = '1', RESULTS } = process.env;
const CHECK_MS_MAX = 1_800_000;

const major = Number(/\d+/.exec(String(spawnSync(PATRONI, ['--version']).stdout))?.[0]);
const cases = Array.from({ length: Number(RUNS) }, (_, i) => i + 1).flatMap((round) =>
  Object.entries(MATRIX)
    .filter(([, { since = 0 }]) => !(major < since))
    .map(([name, configuration]) => [`${name}-${round}`, configuration] as const),
);

describe.runIf(isInstalled)('the Patroni check', { timeout: CHECK_MS_MAX }, () => {
  it.concurrent.for(cases)(
    'gives the results that the manuals predict for the configuration %s',
    async ([title, configuration], { expect, onTestFinished }) => {
      const { dcs, local, flags = [], expected } = configuration;
      // The manuals do not say how much WAL a rejoin survives. patroni-matrix-application tests that.
      const all = [
        ...flags,
        '--patroni',
        PATRONI,
        '--advice=false',
        '--parallel',
        '1',
        '--wal',
        '0',
      ];
      const only = IS_FULL ? undefined : configuration.own;
      if (only) all.push('--only', only.join());
      const run = startCheck(patroniFile(dcs, local), all, onTestFinished);
      const { code } = await run.program.end(CHECK_MS_MAX);
      if (RESULTS)
        cpSync(join(run.dir, 'patroni-results'), join(RESULTS, title), { recursive: true });
      const { failures, error } = run.result;
      expect(error).toBe(null);
      expect(failures.map(({ name }) => name).sort()).toEqual(
        (only ?? Object.keys(expected)).toSorted(),
      );
      const statusIf = (fails: unknown) =>
        fails === 'either'
          ? expect.stringMatching(/^(passed|failed)$/)
          : fails
            ? 'failed'
            : 'passed';
      // With all failures, each of them stops in a DCS outage or loses writes in a crash.
      const isSurvived = only !== undefined && configuration.survivesOwn === true;
      for (const { name, checks, verdict, record, resumes, error, wasTooBusy } of failures) {
        const wanted = expected[name];
        // Against its manual, Patroni 3.0.2 can take the leader key back when it wakes. The rows of
        // the new primary are then lost in any mode.
        const writers = [verdict?.writers].flat();
        const wasTakenBack = writers.length > 1 && verdict?.primary === writers[0];
        if (major < 4 && name.endsWith('-hang') && wasTakenBack) {
          expect.soft(checks[0]).toMatchObject({ text: 'no-lost-writes', status: 'failed' });
          continue;
        }
        // It also blocks on a commit of its own if it makes another dead standby synchronous.
        const choices = record?.messages.filter(({ text }) => text.startsWith('Assigning sync'));
        const waitsForStandby = name === 'standby-loss' && !title.startsWith('local-commit');
        const isBlocked = major < 4 && waitsForStandby && choices?.[0]?.text.includes("['pg");
        const statuses = Object.fromEntries(checks.map(({ text, status }) => [text, status]));
        const observed = [name, ...checks.map((check) => check.observed)].join('; ');
        expect.soft({ ...statuses, resumes, error, wasTooBusy }, observed).toMatchObject({
          ...{ error: null, wasTooBusy: false, resumes: !isBlocked && wanted?.resumes },
          'no-lost-writes': statusIf(wanted?.losesWrites),
          'one-primary': statusIf(wanted?.hasTwoPrimaries),
          'replicas-rejoin': 'passed',
        });
      }
      expect(code).toBe(isSurvived ? 0 : 1);
    },
  );
});
