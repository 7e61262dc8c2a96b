// Runs h2spec's HTTP/2 conformance cases with and without TLS. Every case that passes on etcd must
// pass here. Needs Go, which builds h2spec from the module proxy.
import { execFile } from 'node:child_process';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { h2spec } from '../support/go-programs.mjs';
import { freeAddress } from '../support/member-flags.ts';
import { freePort } from '../support/ports.ts';
import { closeAll, Server } from '../support/server.ts';
import { findBinaries } from './binaries.ts';

const run = promisify(execFile);
const { node, go, exact } = await findBinaries();

/** etcd passes it when the frames arrive before its refusal has left, which is rare. */
const BY_CHANCE = /6\.9\.1: .* above 2\^31-1 on a stream/;

const servers: Server[] = [];
let folder: string;
let tool: string;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'h2spec-'));
  tool = await h2spec();
}, 300_000);

afterAll(async () => {
  await closeAll(servers);
  await rm(folder, { recursive: true, force: true });
});

interface Ports {
  readonly plain: number;
  readonly secure: number;
}

async function serve(name: string, command: readonly string[]): Promise<Ports> {
  const [address, secure] = [await freeAddress(name), await freePort()];
  const server = new Server({ ...address, command });
  servers.push(server);
  const program = server.spawn([
    `--listen-client-urls=${address.url},https://127.0.0.1:${secure}`,
    '--auto-tls',
    // Without a limit h2spec would open streams until it has found one.
    '--max-concurrent-streams=100',
  ]);
  await program.saw('serving client traffic securely');
  await program.saw('serving client traffic insecurely');
  return { plain: server.port, secure };
}

/** The cases that passed. h2spec itself fails when one of them does. */
async function passed(port: number, more: readonly string[]): Promise<ReadonlySet<string>> {
  const report = join(folder, `${port}.xml`);
  const args = ['--strict', '--port', String(port), '--junit-report', report, ...more];
  await run(tool, args, { maxBuffer: 1 << 24 }).catch(() => undefined);
  const text = (await readFile(report, 'utf8')).replaceAll('&#34;', '"');
  const cases = text.matchAll(/<testcase package="([^"]*)" classname="(.*?)" time="[^"]*"><\//g);
  return new Set(Array.from(cases, ([, section, name]) => `${section}: ${name}`));
}

it.runIf(exact)('the server passes every deterministic h2spec case that etcd passes', async () => {
  const theirs = await serve('go', must(go, 'an etcd'));
  const ours = await serve('node', node);
  const tls = ['--tls', '--insecure'];
  const [plainThere, plainHere, secureThere, secureHere] = await Promise.all([
    passed(theirs.plain, []),
    passed(ours.plain, []),
    passed(theirs.secure, tls),
    passed(ours.secure, tls),
  ]);
  expect(plainThere.size).toBeGreaterThan(100);
  const lost = (there: ReadonlySet<string>, here: ReadonlySet<string>): string[] =>
    [...there].filter((each) => !here.has(each) && !BY_CHANCE.test(each));
  expect(lost(plainThere, plainHere)).toEqual([]);
  expect(lost(secureThere, secureHere)).toEqual([]);
});
