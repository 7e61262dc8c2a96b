// The settings of logs, metrics and traces.
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http2';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import type { Etcd, EtcdOptions } from '../../../src/index.ts';
import { mustPost } from '../../support/post.ts';
import { effect, mediumEffect, noEffect, type Observer, type Table, testedIn } from './entry.ts';
import { logs, metric, newDirectory, onMember } from './members.ts';
import { listening } from './sockets.ts';

const first = join(newDirectory(), 'first.log');
const second = join(newDirectory(), 'second.log');
const put = (etcd: Etcd) => mustPost(etcd, 'kv/put', { key: btoa('key') });

/** Observes which of two files match `pattern` after a member has served a write. */
function filesWith(pattern: RegExp, options: EtcdOptions = {}): Observer {
  return async (setting) => {
    for (const file of [first, second]) writeFileSync(file, '');
    await onMember(put, options)(setting);
    return [first, second].filter((file) => pattern.test(readFileSync(file, 'utf8')));
  };
}

/** Observes how many files there are after a member has logged to a file of almost 1 MiB. */
const logFileCount: Observer = async (setting) => {
  const directory = newDirectory();
  const file = join(directory, 'etcd.log');
  writeFileSync(file, '\n'.repeat(2 ** 20 - 10));
  const rotation = { enableLogRotation: true, logRotationConfigJson: '{"maxsize":1}' };
  await onMember(put, { ...rotation, logOutputs: [file] })(setting);
  return readdirSync(directory).length;
};

/** Observes whether `word` is in the traces that a collector has received for a write. */
function traces(word: string): Observer {
  return async (setting) => {
    let received = '';
    const server = createServer(async (request, response) => {
      const body = await text(request);
      received += body;
      response.addTrailers({ 'grpc-status': '0' });
      response.writeHead(200, { 'content-type': 'application/grpc' }).end(Buffer.alloc(5));
    });
    using collector = await listening(server);
    await onMember(put, {
      enableDistributedTracing: true,
      distributedTracingAddress: collector.address,
      distributedTracingSamplingRate: 1_000_000,
    })(setting);
    return received.includes(word);
  };
}

export const monitoringSettings = {
  logger: noEffect('There is only one logger.'),
  'log-outputs': effect(filesWith(/ready to serve/), [[first], [first]], [[second], [second]]),
  'log-level': effect(
    filesWith(/"level":"info"/, { logOutputs: [first] }),
    ['info', [first]],
    ['warn', []],
  ),
  'log-format': mediumEffect(
    filesWith(/\tinfo\t/, { logOutputs: [first] }),
    ['console', [first]],
    ['json', []],
  ),
  'enable-log-rotation': mediumEffect(logFileCount, [true, 2], [false, 1]),
  'log-rotation-config-json': mediumEffect(
    logFileCount,
    ['{"maxsize":1}', 2],
    ['{"maxsize":2}', 1],
  ),
  'ext-audit-log-path': effect(filesWith(/Put/), [first, [first]], [second, [second]]),
  'warning-apply-duration': effect(
    logs('apply request took too long', put, { time: 'real' }),
    [0.000_001, true],
    ['1m', false],
  ),
  'warning-unary-request-duration': effect(
    logs('request stats', put),
    [0.000_001, true],
    ['1m', false],
  ),

  metrics: effect(
    onMember((etcd) => put(etcd).then(() => metric(etcd, 'grpc_server_handling_seconds_count'))),
    ['basic', 0],
    ['extensive', 1],
  ),
  'enable-pprof': noEffect("The profiles are those of Go's runtime."),

  'enable-distributed-tracing': mediumEffect(traces('KV/Put'), [true, true], [false, false]),
  'distributed-tracing-address': testedIn(
    'src/server/calls/tracing.test.ts',
    'exports a span for each call and a child span for its operation',
  ),
  'distributed-tracing-sampling-rate': mediumEffect(
    traces('KV/Put'),
    [1_000_000, true],
    [0, false],
  ),
  'distributed-tracing-service-name': mediumEffect(
    traces('yellow'),
    ['yellow', true],
    ['green', false],
  ),
  'distributed-tracing-instance-id': mediumEffect(
    traces('yellow'),
    ['yellow', true],
    ['green', false],
  ),
} satisfies Partial<Table>;
