// Runs a command on a kernel with cgroup v2, for machines that have v1. Debian's `user-mode-linux` is
// a kernel that runs as a process. It sees the host's files, and has no network but its own loopback.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';

const quoted = (word: string): string => `'${word.replaceAll("'", `'\\''`)}'`;

/** `status` is the command's exit code, or `null` if the kernel did not get that far. */
export async function runWithCgroupV2(command: readonly string[]) {
  const directory = mkdtempSync(join(tmpdir(), 'uml-'));
  const [init, library, output] = ['init', 'full-xstate.so', 'output'].map((name) =>
    join(directory, name),
  ) as [string, string, string];
  const source = join(import.meta.dirname, 'full-xstate.c');
  execFileSync('gcc', ['-shared', '-fPIC', '-O1', '-o', library, source]);
  const script = `#!/bin/sh
export PATH=${quoted(process.env['PATH'] ?? '')} TMPDIR=/mnt NO_COLOR=1
mount -t proc proc /proc && mount -t sysfs sys /sys && mount -t cgroup2 none /sys/fs/cgroup
mount -t tmpfs tmp /mnt && ip link set lo up && ulimit -n 65536
echo +memory > /sys/fs/cgroup/cgroup.subtree_control
# As on a large host, where the limit of all TCP buffers is far above that of a container.
echo 700000 700000 700000 > /proc/sys/net/ipv4/tcp_mem
cd ${quoted(process.cwd())} && ${command.map(quoted).join(' ')} > ${quoted(output)} 2>&1
echo "exit code $?" >> ${quoted(output)}
sync
`;
  writeFileSync(init, script, { mode: 0o755 });
  writeFileSync(output, '');
  const options = ['mem=4G', 'rootfstype=hostfs', 'rootflags=/', 'rw', 'con=null'];
  // The kernel exits when its first process does. It signals its whole process group then.
  const kernel = spawn('linux.uml', [...options, `init=${init}`, `uml_dir=${directory}`], {
    env: { ...process.env, LD_PRELOAD: library },
    stdio: 'ignore',
    detached: true,
  });
  onTestFinished(() => {
    const isRunning = kernel.exitCode === null && kernel.signalCode === null;
    if (isRunning && kernel.pid !== undefined) process.kill(-kernel.pid, 'SIGKILL');
    rmSync(directory, { recursive: true });
  });
  await once(kernel, 'exit');
  const text = readFileSync(output, 'utf8');
  const status = /exit code (\d+)\n$/.exec(text)?.[1];
  return { text, status: status === undefined ? null : Number(status) };
}
