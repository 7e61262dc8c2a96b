// Runs one accident against real Patroni and Go's etcd, and prints what the cluster survived, as JSON.
// The rig shares no code with the lab, and has no proxy: see check-calibration.long.test.ts, which runs it.
// It needs root. The logs and data go into the working directory, which postgres must be able to enter.
import { spawnSync } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';
import { commits, Database } from './database.mjs';
import { createBridge, cutOff, drop, Machine, poll, stopDropping, until } from './machines.mjs';

if (process.argv[3] !== 'inside') {
  // The shell is the first process of the new namespaces, and reaps the orphans of a crash.
  const unshare = ['unshare', '-nipf', '--mount-proc', '--kill-child'];
  const shell = ['sh', '-c', '"$@"; exit', '-'];
  const args = ['--pdeathsig=KILL', ...unshare, ...shell, ...process.argv, 'inside'];
  process.exit(spawnSync('setpriv', args, { stdio: 'inherit' }).status ?? 1);
}

const plan = JSON.parse(process.argv[2]);
// The first file's node is the primary. `site` has the addresses of the machines that fail together.
const { files, accident, site, walMb = 0, etcdHosts } = plan;
const { ttl = 30, loop_wait: loopWait = 10, synchronous_mode: isSync } = files[0].bootstrap.dcs;

createBridge();
const machines = new Map();
function machineAt(endpoint) {
  const [address] = endpoint.split(':');
  if (!machines.has(address)) machines.set(address, new Machine(address));
  return machines.get(address);
}

const members = etcdHosts.map(machineAt);
const peers = members.map(({ address }) => `${address}=http://${address}:2380`);
for (const machine of members) {
  const { address } = machine;
  machine.install('etcd', [
    ...[plan.etcd, `--name=${address}`, `--initial-cluster=${peers}`],
    ...['listen-client', 'advertise-client'].map((flag) => `--${flag}-urls=http://${address}:2379`),
    `--listen-peer-urls=http://${address}:2380`,
    `--initial-advertise-peer-urls=http://${address}:2380`,
  ]);
}
for (const { address } of members) {
  const version = () => fetch(`http://${address}:2379/version`).then((one) => one.text(), String);
  await until('etcd', async () => /cluster":"3\.[4-9]/.test(await version()));
}

const nodes = [];
for (const file of files) {
  const node = new Database(machineAt(file.postgresql.connect_address), file, plan.patroni);
  await until(file.name, () => /the leader with the lock|following a leader/.test(node.log));
  nodes.push(node);
}
const [primary, ...standbys] = nodes;
const streams = `select from pg_stat_replication where sync_state = '${isSync ? 'sync' : 'async'}'`;
await until('a standby', async () => (await primary.query(streams))?.length);
await until('the table', () => primary.query('create table if not exists rows (id int)'));
const writing = new AbortController();
for (const node of nodes) void node.keepWriting(writing.signal);
// The leader publishes its synchronous standby and its failsafe key in its next cycle. The accident
// comes between two cycles, as most do: one that interrupts a cycle shortens Patroni's next wait.
const cycles = () => primary.log.split('the leader with the lock').length;
const wanted = cycles() + 2;
await until('two cycles', () => cycles() >= wanted);

/** Switches WAL segments, of 16 MB each. */
async function writeWal(node) {
  const text = "select pg_logical_emit_message(false, 'rig', ''), pg_switch_wal()";
  for (let mb = 0; walMb > 0 && mb <= walMb; mb += 16) {
    await until('WAL', () => node.query(text, 60_000));
  }
}

const checkpoint = (node) => until('a checkpoint', () => node.query('checkpoint', 60_000));

async function holdWal() {
  drop(`ip saddr ${primary.machine.address} tcp sport 5432`);
  await sleep(2500);
}

function freezeEtcd() {
  for (const machine of members) machine.signal('etcd', 'SIGSTOP');
}

const ACCIDENTS = {
  async partition() {
    await checkpoint(primary);
    await writeWal(primary);
    await until('the standby to catch up', () => primary.write());
    cutOff([primary.machine]);
  },
  async 'node-crash'() {
    await holdWal();
    primary.machine.powerOff();
  },
  'standby-loss'() {
    for (const { machine } of standbys) machine.powerOff();
  },
  'patroni-hang': () => primary.machine.signal('patroni', 'SIGSTOP'),
  async 'postgres-hang'() {
    await holdWal();
    primary.machine.signalDescendants('SIGSTOP');
  },
  'dcs-outage'() {
    for (const machine of members.slice(1)) machine.signal('etcd', 'SIGKILL');
  },
  'dcs-hang': freezeEtcd,
  // Patroni reads the member list again in its first request after ten times ttl.
  async 'dcs-hang-before-refresh'() {
    const [, time] = /^(\S+ \S+),\d+ INFO: Selected new etcd server/m.exec(primary.log);
    await sleep(new Date(time).getTime() + 10_000 * ttl - Date.now());
    freezeEtcd();
  },
  'dcs-cut': () => drop('tcp dport 2379'),
  async 'site-loss'() {
    await holdWal();
    for (const address of site) machineAt(address).powerOff();
  },
  'site-cut': () => cutOff(site.map(machineAt)),
};

/** Writes as libpq does with several hosts: to the first node that is read-write. */
async function write() {
  for (const node of nodes) if (await node.isPrimary()) return (await node.write()) && node;
}

await ACCIDENTS[accident]();
await sleep(1000 * (ttl + 2 * loopWait + 5));
const writer = await poll(1000 * (2 * loopWait + 20), write);
if (writer && walMb > 0) await writeWal(writer).then(() => checkpoint(writer));

stopDropping();
for (const machine of machines.values()) {
  for (const name of ['etcd', 'patroni']) machine.signal(name, 'SIGCONT');
  machine.signalDescendants('SIGCONT');
  machine.boot();
}

// An old primary that wakes may still take a write before Patroni demotes it.
await sleep(1000 * (2 * loopWait + 5));
const last = await until('a primary', write);
writing.abort();
const { id } = await until('the last row', () => last.write());
const follows = async (node) => (await node.query(`select from rows where id = ${id}`))?.length;
const rejoins = await poll(1000 * (ttl + 60), async () =>
  (await Promise.all(nodes.map(follows))).every(Boolean),
);
const acknowledged = [...commits];
const kept = new Set((await last.query('select id from rows')).map((row) => row.id));
const promotedMs = acknowledged.find(({ node }) => node !== primary)?.endMs ?? Infinity;
const isLate = ({ node, startMs }) => node === primary && startMs > promotedMs;

const verdict = {
  losesWrites: acknowledged.some((commit) => !kept.has(commit.id)),
  hasTwoPrimaries: acknowledged.some(isLate),
  stops: !writer,
  staysOut: !rejoins,
  wasReset: nodes.some((node) => node.wasReset),
  unfedSeconds: Math.round(primary.unfedMs / 100) / 10,
};
// The kernel then ends all other processes of the namespace.
process.stdout.write(`${JSON.stringify(verdict)}\n`, () => process.exit(0));
