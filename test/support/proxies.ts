// Starts `etcd gateway` or `etcd grpc-proxy` in this process, on a free port.
import { readCommand } from '../../src/commands/command-line.ts';
import { silentLog } from '../../src/log/log.ts';
import type { RunningProxy } from '../../src/proxy/addresses.ts';
import { proxies } from '../../src/proxy/commands.ts';
import { startGateway } from '../../src/proxy/gateway.ts';
import { startGrpcProxy } from '../../src/proxy/grpc-proxy.ts';

export async function startProxy(command: string, ...flags: string[]): Promise<RunningProxy> {
  const read = readCommand(proxies, [command, 'start', '--listen-addr=127.0.0.1:0', ...flags]);
  if ('problem' in read) throw new Error(read.problem);
  const call = { ...read.call, out: () => undefined, err: () => undefined };
  return (command === 'gateway' ? startGateway : startGrpcProxy)(call, silentLog());
}
