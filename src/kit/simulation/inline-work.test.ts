import { execFile } from 'node:child_process';
import crypto from 'node:crypto';
import { mkdtempSync, readFileSync } from 'node:fs';
import { appendFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import zlib from 'node:zlib';
import { expect, it } from 'vitest';
import { caller, failureOf, QUIET } from '../../../test/cluster/sim/quiet.ts';
import { simulate } from './simulate.ts';

it("a worker's output through pino and stdout appears once, and does not fail the simulation", async () => {
  const program = `
    const logger = require('pino')();
    async function worker({ client }) {
      logger.info('first');
      logger.info('second');
      await client.put('a', '1');
      await new Promise((resolve) => process.stdout.write('third\\n', resolve));
    }
    const options = { ...${JSON.stringify(QUIET)}, simulateGlobals: true, workers: [worker] };
    require('./dist/index.js').simulate(options).then(() => logger.info('passed'));`;
  const cwd = join(import.meta.dirname, '../../..');
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', program], { cwd });
  expect(
    stdout
      .match(/"msg":"\w+|^third/gm)
      ?.join()
      .replaceAll('"msg":"', ''),
  ).toBe('first,second,third,passed');
});

it('a worker can append to a log file without failing the simulation', async () => {
  const path = join(mkdtempSync(join(tmpdir(), 'etcd-log-')), 'log');
  await simulate({ ...QUIET, workers: [() => appendFile(path, 'line\n'), caller] });
  expect(readFileSync(path, 'utf8')).toBe('line\nline\n');
});

it.each([true, false])(
  'zlib and crypto return their usual results in a worker with simulateGlobals set to %s',
  async (simulateGlobals) => {
    const compute = async () => [
      await promisify(zlib.gunzip)(zlib.gzipSync('text')),
      await promisify(zlib.inflate)('not compressed').catch(({ code }) => code),
      await promisify(crypto.pbkdf2)('password', 'salt', 10, 8, 'sha256'),
      crypto.createHash('sha256').update('text').digest('hex'),
    ];
    const [expected, { gunzip }] = [await compute(), zlib];
    const workers = [async () => expect(await compute()).toEqual(expected), caller];
    await simulate({ ...QUIET, simulateGlobals, workers });
    expect(zlib.gunzip).toBe(gunzip);
  },
);

it('a simulation fails if a worker waits for work on the real thread pool', async () => {
  const saved = promisify(zlib.gzip);
  const error = await failureOf({ workers: [() => saved('text')] });
  expect(error.message).toContain('outside the simulation');
});
