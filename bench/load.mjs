// The load generator: runs one workload against a running server and prints one line of JSON.
//   node bench/load.mjs put --port 2379 --pid $(pidof etcd) --seconds 5
// Several servers, members of one cluster, are separated by commas.

import { parseArgs } from 'node:util';
import { Run } from './run.mjs';
import { FILL, GROWTH_LOADS, WORKLOADS } from './workloads.mjs';

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    host: { type: 'string', default: '127.0.0.1' },
    port: { type: 'string', default: '2379' },
    pid: { type: 'string' },
    seconds: { type: 'string', default: '5' },
    warmup: { type: 'string', default: '1' },
    count: { type: 'string', default: '0' },
    from: { type: 'string', default: '0' },
    size: { type: 'string', default: '0' },
    'value-bytes': { type: 'string', default: '0' },
  },
});

const workload = [...WORKLOADS, ...GROWTH_LOADS, FILL].find(({ name }) => name === positionals[0]);
if (workload === undefined || values.pid === undefined) {
  const names = WORKLOADS.map(({ name }) => name).join(' | ');
  process.stderr.write(`usage: load.mjs <${names}> --pid SERVER_PID [--port 2379]\n`);
  process.exit(2);
}

const run = new Run({
  host: values.host,
  ports: values.port.split(',').map(Number),
  serverPids: values.pid.split(',').map(Number),
  seconds: Number(values.seconds),
  warmupSeconds: Number(values.warmup),
  count: Number(values.count),
  from: Number(values.from),
  size: Number(values.size),
  valueBytes: Number(values['value-bytes']),
});
const measured = await workload.run(run);
process.stdout.write(`${JSON.stringify({ ...measured, ...run.faults() })}\n`);
process.exit(0);
