// Real etcdctl programs against the server under test and a real etcd, and our etcdctl beside
// etcd's against equal servers: output, exit code and error text must be equal apart from
// addresses, times, sizes and server-chosen lease ids.
import { spawn } from 'node:child_process';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { Server } from '../support/server.ts';
import { type Ctl, findBinaries, olderThan } from './binaries.ts';
import { GrpcClient } from './client.ts';
import { type CtlLine, SCRIPT } from './etcdctl-script.ts';

const COMMAND_MS_MAX = 20_000;
/** Many commands log in, and no output depends on the cost. */
const FLAGS = ['--bcrypt-cost=4'];
const { node, go, exact, ctls } = await findBinaries();

/** Two programs with a server each, or one program with two servers. */
interface Side {
  readonly label: string;
  readonly ctl: Ctl;
  readonly command: readonly string[] | null;
}

const ourCtl: Ctl = {
  path: process.execPath,
  before: ['--no-warnings', fileURLToPath(new URL('../../dist/etcdctl.js', import.meta.url))],
  version: '3.7.5',
};
const theirCtl = ctls.find(({ version }) => version === ourCtl.version);

for (const ctl of ctls) {
  compare(`etcdctl ${ctl.version}`, [
    { label: 'ours', ctl, command: node },
    { label: 'etcd', ctl, command: go },
  ]);
}
if (theirCtl !== undefined) {
  for (const [name, command] of [
    ['a real etcd', go],
    ['this server', node],
  ] as const) {
    compare(`our etcdctl beside etcd's, with ${name}`, [
      { label: 'ours', ctl: ourCtl, command },
      { label: 'etcd', ctl: theirCtl, command },
    ]);
  }
}

function compare(name: string, sides: readonly [Side, Side]): void {
  // .ci/run drives this server with our etcdctl and with that of the reference etcd.
  const tags = sides[0].command === node && sides[1].ctl === theirCtl ? [] : ['ci-long'];
  describe.runIf(exact)(name, { timeout: 600_000, tags }, () => {
    const servers: Server[] = [];

    beforeAll(async () => {
      for (const { label, command } of sides) {
        if (command === null) throw new Error('no etcd to compare with: set ETCD_GO_CMD');
        const server = await Server.start({ label, command, advertiseSelf: true, flags: FLAGS });
        servers.push(server);
        const client = new GrpcClient(server.endpoint);
        await client.unary('Lease/LeaseGrant', { ID: '6699', TTL: '100000' });
        client.close();
      }
    }, 60_000);

    afterAll(async () => {
      await Promise.all(servers.map((server) => server.close()));
    });

    for (const [group, script] of Object.entries(SCRIPT)) {
      it(group, async () => {
        const differences: string[] = [];
        for (const line of script) {
          if (line.since37 === true && olderThan(sides[0].ctl.version, 3, 7)) continue;
          if (line.panics === true && sides[0].ctl === ourCtl) continue;
          // Output formats do not depend on the server, so test ours against only one.
          const isSame = sides[0].ctl === ourCtl && sides[0].command === node;
          for (const format of (isSame ? undefined : line.formats) ?? ['simple']) {
            const args = format === 'simple' ? line.args : [...line.args, '-w', format];
            const one = { ...line, args };
            const [a, b] = await Promise.all(
              sides.map(({ ctl }, i) => run(ctl, must(servers[i], 'a server'), one)),
            );
            if (process.env['SHOW'] !== undefined) console.log(`${args.join(' ')}\n${b}`);
            if (a !== b) differences.push(`${args.join(' ')}\n  ours ${a}\n  etcd ${b}`);
          }
        }
        expect(differences.join('\n\n')).toBe('');
      });
    }
  });
}

/** One command's exit code, output and errors as one text with all that may differ masked. */
function run(ctl: Ctl, server: Server, line: CtlLine): Promise<string> {
  const snapshot = join(dirname(server.dataDir), `snapshot-${process.hrtime.bigint()}`);
  const args = line.args.map((arg) => (arg === 'SNAPSHOT' ? snapshot : arg));
  const own = args.some((arg) => arg.startsWith('--endpoints'));
  const dashes = args.indexOf('--');
  const endpoint = own ? [] : [`--endpoints=${server.endpoint}`];
  if (dashes < 0) args.push(...endpoint);
  else args.splice(dashes, 0, ...endpoint);
  const env = { PATH: process.env['PATH'] ?? '' };
  // Needed by 3.4, and a warning to 3.7.
  if (olderThan(ctl.version, 3, 6)) Object.assign(env, { ETCDCTL_API: '3' });
  const child = spawn(ctl.path, [...(ctl.before ?? []), ...args], { env });
  let [out, err] = ['', ''];
  return new Promise((resolve) => {
    const timer = setTimeout(() => child.kill('SIGKILL'), COMMAND_MS_MAX);
    child.stdout.on('data', (chunk: Buffer) => {
      out += chunk.toString('latin1');
      if (line.until?.test(out) === true) child.kill('SIGINT');
    });
    child.stderr.on('data', (chunk: Buffer) => {
      err += chunk.toString('latin1');
    });
    child.stdin.on('error', () => undefined); // The program may end without reading.
    child.stdin.write(line.stdin ?? '');
    if (line.until === undefined) child.stdin.end();
    child.on('close', (code, signal) => {
      clearTimeout(timer);
      // The exit status of an interrupted command is not compared.
      const end = line.until === undefined ? `exit ${code ?? signal}` : 'interrupted';
      const errors = line.ignoreStderr === true || line.until !== undefined ? '' : err;
      const shown = line.until === undefined ? out : out.trimEnd();
      resolve(`${end}\n${mask(shown, server, line)}\n${mask(errors, server, line)}`);
    });
  });
}

function mask(text: string, server: Server, { args }: CtlLine): string {
  let masked = text
    .replace(/^Hint: .*\n/gm, '') // Difference C16 of docs/reference/compat.md.
    .replaceAll(dirname(server.dataDir), 'DIR')
    .replace(/snapshot-\d+/g, 'snapshot')
    .replaceAll(`:${server.port}`, ':PORT')
    .replace(/\{"level":.*"msg"/g, '{LOG "msg"') // Times, addresses in memory, source lines.
    .replace(/0x[0-9a-f]{6,}/g, 'POINTER')
    .replace(/LocalAddr: '[^']*'/g, 'LocalAddr')
    .replace(/client-[0-9a-f-]{36}/g, 'CLIENT')
    .replace(/\b\d+(\.\d+)?(µ|Âµ|m|n)?s\b/g, 'TIME')
    .replace(/"attempt":\d+/g, '"attempt":N');
  if (args[0] === 'endpoint') masked = maskSizes(masked);
  if (args.includes('grant') || args.includes('list')) {
    masked = masked.replace(/lease [0-9a-f]{16}/g, 'lease ID').replace(/"ID" ?: ?\d+/g, '"ID":N');
  }
  if (args.includes('timetolive')) {
    masked = masked
      .replace(/"(ttl|TTL)" ?: ?\d+/g, '"ttl":N')
      .replace(/remaining\(\d+s\)/g, 'left');
  }
  // Keys of locks and elections end in the lease id the server chose.
  if (/lock|elect/.test(String(args[0])) || args.includes('mine') || args.includes('office')) {
    masked = masked.replace(/(mine|office)\/[0-9a-f]{16}/g, '$1/ID');
    masked = masked.replace(/"key":"[^"]*"/g, '"key":K').replace(/"lease":\d+/g, '"lease":N');
  }
  return masked;
}

/** Sizes depend on the storage engine; table columns are as wide as their contents. */
function maskSizes(text: string): string {
  return text
    .replace(/\b\d+(\.\d+)? ?(B|kB|MB|GB)\b/g, 'SIZE')
    .replace(/\b\d+%/g, 'PERCENT')
    .replace(/"(dbSize|dbSizeInUse|DBSize|DBSizeInUse)" ?: ?\d+/g, '"$1":SIZE')
    .replace(/(\xe2\x94\x80|-)+/g, '-')
    .replace(/ +/g, ' ');
}
