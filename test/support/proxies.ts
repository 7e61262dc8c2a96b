// Starts `etcd gateway` or `etcd grpc-proxy` in this process, on a free port.
import { readCommand } from '../../src/cli/commands/command-line.ts';
import type { RunningProxy } from '../../src/cli/proxy/addresses.ts';
import { proxies } from '../../src/cli/proxy/commands.ts';
import { startGateway } from '../../src/cli/proxy/gateway.ts';
import { startGrpcProxy } from '../../src/cli/proxy/grpc-proxy.ts';
import { silentLog } from '../../src/log/log.ts';

export async function startProxy(command: string, ...flags: string[]): Promise<RunningProxy> {
  const read = readCommand(proxies, [command, 'start', '--listen-addr=127.0.0.1:0', ...flags]);
  if ('problem' in read) throw new Error(read.problem);
  const call = { ...read.call, out: () => undefined, err: () => undefined };
  return (command === 'gateway' ? startGateway : startGrpcProxy)(call, silentLog());
}
