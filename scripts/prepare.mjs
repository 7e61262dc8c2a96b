// npm's `prepare` hook: builds dist/ for `npm pack` and for installs from a git URL or a path.
// Plain JavaScript, because it may run before any build tool is installed.
import { execSync } from 'node:child_process';
import { existsSync } from 'node:fs';

const { env } = process;
const isGlobal = env.npm_config_global === 'true' || env.npm_config_location === 'global';
const hasTools = existsSync('node_modules/rolldown');

/** @param {string} command Its output goes to stderr, so that `npm pack --json` stays JSON. */
function npm(command) {
  execSync(`npm ${command}`, { stdio: ['ignore', 2, 2] });
}

// npm 10 runs this hook for `npm pack --ignore-scripts` too.
if (env.npm_config_ignore_scripts === 'true') process.exit();
// `npm ci --omit=dev` after a build.
if (!hasTools && existsSync('dist')) process.exit();

// npm installs no development dependencies for a path or for a global git URL.
if (!hasTools)
  npm('ci --global=false --location=project --prefix=. --include=dev --ignore-scripts');
npm('run build --global=false --location=project --prefix=.');

// For a global git URL, npm has just installed a link to its temporary clone, which it is about to
// delete. Replace the link with a copy, as --install-links would have done.
const isTemporaryClone = env._PACOTE_NO_PREPARE_ !== undefined;
if (isGlobal && isTemporaryClone && env.npm_config_install_links !== 'true') {
  npm('install --install-links --ignore-scripts .');
}
