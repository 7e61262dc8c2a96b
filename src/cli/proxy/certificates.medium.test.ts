import { copyFileSync } from 'node:fs';
import { expect, it, vi } from 'vitest';
import { Authority } from '../../../test/support/certificates.ts';
import { freePort } from '../../../test/support/ports.ts';
import { silentLog } from '../../log/log.ts';
import { readCommand } from '../commands/command-line.ts';
import { proxies } from './commands.ts';
import { startGrpcProxy } from './grpc-proxy.ts';

const authority = new Authority('authority', { validDays: [-1, 900] });
const lasting = (days: number) => authority.issue({ commonName: '', validDays: [-1, days] });

it('grpc-proxy reports the expiry of the certificates that it uses, also after a renewal', async () => {
  const [listener, upstream] = [lasting(5), lasting(40)];
  const metrics = `http://127.0.0.1:${await freePort()}`;
  const warn = vi.fn();
  const read = readCommand(proxies, [
    ...['grpc-proxy', 'start', '--listen-addr=127.0.0.1:0'],
    ...[`--endpoints=https://127.0.0.1:${await freePort()}`, `--metrics-addr=${metrics}`],
    ...[`--cert-file=${listener.certFile}`, `--key-file=${listener.keyFile}`],
    ...[`--cert=${upstream.certFile}`, `--key=${upstream.keyFile}`],
    ...[`--cacert=${authority.certFile}`, `--trusted-ca-file=${authority.certFile}`],
  ]);
  if ('problem' in read) throw new Error(read.problem);
  const log = Object.assign(Object.create(silentLog()), { warn });
  await using _proxy = await startGrpcProxy({ ...read.call, out: vi.fn(), err: vi.fn() }, log);
  const daysLeft = async () => {
    const text = await (await fetch(`${metrics}/proxy/metrics`)).text();
    const series = text.matchAll(/^etcd_ext_certificate_expiry.*file="(.*?)".* (\S+)$/gm);
    const days = (seconds = '') => Math.round((Number(seconds) - Date.now() / 1000) / 86_400);
    return Object.fromEntries([...series].map(([, file, seconds]) => [file, days(seconds)]));
  };
  const before = { [listener.certFile]: 5, [upstream.certFile]: 40, [authority.certFile]: 900 };
  expect(await daysLeft()).toEqual(before);
  expect(warn.mock.calls.filter(([text]) => text === 'certificate expires soon')).toEqual([
    [expect.anything(), expect.objectContaining({ file: listener.certFile })],
  ]);

  // Only the listener reloads its files.
  for (const { certFile } of [listener, upstream]) copyFileSync(lasting(90).certFile, certFile);
  expect(await daysLeft()).toEqual({ ...before, [listener.certFile]: 90 });
});
