// npm's `prepare` hook: builds dist/ for `npm ci`, for `npm pack` and for installs from a git URL
// or a path. Plain JavaScript, because it may run before any build tool is installed.
import { execSync } from 'node:child_process';
import { cpSync, existsSync, mkdtempSync, realpathSync, rmSync, unlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';

const { env } = process;
/** Overrides the settings inherited from a global install. */
const LOCAL = '--global=false --location=project --prefix=.';

/**
 * Output goes to stderr, so that `npm pack --json` stays JSON.
 * @type {(command: string, cwd?: string) => void}
 */
function npm(command, cwd = '.') {
  execSync(`npm ${command}`, { cwd, stdio: ['ignore', 2, 2] });
}

/** @param {string} directory */
function installAndBuild(directory) {
  npm(`ci ${LOCAL} --include=dev --ignore-scripts`, directory);
  npm(`run build --silent ${LOCAL}`, directory);
}

/**
 * npm passes --global on to the install that should prepare its temporary clone. That installs no
 * build tools, and makes the global package a link to the clone, through which npm is still
 * unpacking dependencies. So build elsewhere, then replace the link with a copy.
 */
function prepareGlobalClone() {
  const copy = mkdtempSync(join(tmpdir(), 'etcd-node-build-'));
  try {
    cpSync('.', copy, { recursive: true, filter: (path) => basename(path) !== 'node_modules' });
    installAndBuild(copy);
    cpSync(join(copy, 'dist'), 'dist', { recursive: true });
  } finally {
    rmSync(copy, { recursive: true });
  }
  const link = join(execSync('npm root', { encoding: 'utf8' }).trim(), env.npm_package_name);
  if (!existsSync(link) || realpathSync(link) !== realpathSync('.')) return;
  unlinkSync(link);
  npm('install --install-links --ignore-scripts .');
}

const isGlobal = env.npm_config_global === 'true' || env.npm_config_location === 'global';
const isTemporaryClone = env._PACOTE_NO_PREPARE_ !== undefined;
if (isGlobal && isTemporaryClone) prepareGlobalClone();
else if (existsSync('node_modules/rolldown')) npm(`run build --silent ${LOCAL}`);
else if (!existsSync('dist')) installAndBuild('.');
