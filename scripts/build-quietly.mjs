// Runs `npm run build`, and prints its output only if it fails. Rolldown has no option that omits
// its long list of files.
import { spawnSync } from 'node:child_process';

const { status, stdout } = spawnSync('npm run build', { shell: true, stdio: [0, 'pipe', 2] });
if (status !== 0) process.stdout.write(stdout);
process.exitCode = status ?? 1;
