/**
 * `check-conf`: whether this release accepts a member's settings and TLS files. The packages run
 * it before they restart a member. It opens no port and no database, and writes no file.
 */

import { existsSync, readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { Boundary } from '../../base/boundary.ts';
import { parseCommandLine } from '../../config/command-line.ts';
import { loadConfigText } from '../../config/file.ts';
import type { Settings } from '../../config/flags.ts';
import { readPem, whyUnread } from '../../config/pem.ts';
import { replacedBytesError } from '../../config/replaced-bytes.ts';
import { compactionOf, effective, listenerProblem } from '../../config/start.ts';
import { splitUrl } from '../../config/url.ts';
import { silentLog } from '../../log/log.ts';
import { openSecurity } from '../../member/security.ts';
import { hasData } from '../../member/start-up.ts';
import { certificatesIn } from '../../tls/trust.ts';
import { type Command, CommandError, Exit } from '../commands/command.ts';
import { int } from '../commands/flags.ts';

/** The exit code if the process is no member, so that its settings are unknown. */
const NOT_A_MEMBER = 3;

export const checkConfCommand: Command = {
  use: 'check-conf [-- <server flags>]',
  short: "Checks that this release accepts a member's settings and TLS files",
  examples: '  etcdutl check-conf -- --config-file /etc/etcd/etcd.conf.yml',
  needsFullName: true,
  flags: [int('pid', 'Check the flags and variables of this running member instead (Linux)')],
  run({ args, flag, isGiven, out }) {
    if (isGiven('pid') && args.length > 0) {
      throw new CommandError(Exit.BAD_ARGS, 'give either --pid or server flags');
    }
    checkStart(isGiven('pid') ? settingsOfProcess(flag('pid')) : settingsOf(args, process.env));
    out('the settings are valid\n');
  },
};

/** Returns the settings with which a process would restart, and enters its working directory. */
function settingsOfProcess(pid: string): Settings {
  const read = (name: string): string[] =>
    readFileSync(`/proc/${pid}/${name}`, 'utf8').split('\0').slice(0, -1);
  const argv = read('cmdline');
  // Node's own options precede the script, and a single executable has no script.
  const script = argv.findIndex((word) => /^etcd\.c?js$/.test(basename(word)));
  if (script < 0 && basename(argv[0] ?? '') !== 'etcd') {
    throw new CommandError(NOT_A_MEMBER, `process ${pid} is not etcd, so it cannot be checked`);
  }
  const variables = read('environ').map((line) => line.split(/=(.*)/s, 2));
  process.chdir(`/proc/${pid}/cwd`);
  const config = settingsOf(argv.slice(Math.max(script, 0) + 1), Object.fromEntries(variables));
  // With this marker file, a restart ignores the setting if it would remove members.
  if (config.forceNewCluster && !existsSync(`${effective(config).memberDir}/forced`)) {
    throw new Error('--force-new-cluster is still set, and a restart would apply it: remove it');
  }
  return config;
}

function settingsOf(args: readonly string[], env: NodeJS.ProcessEnv): Settings {
  const replaced = replacedBytesError(args, env);
  if (replaced !== null) throw new Error(replaced);
  const parsed = parseCommandLine(args, env, loadConfigText, { hasData });
  if (parsed.kind === 'run') return parsed.config;
  const last = parsed.kind === 'fail' ? parsed.notes.at(-1) : undefined;
  const logged = last?.fields['error'] ?? `${last?.msg} ${JSON.stringify(last?.fields)}`;
  const isPrinted = parsed.kind === 'print' || parsed.stderr !== '';
  throw new Error(isPrinted ? parsed.stderr.split('\n')[0] : String(logged));
}

/** Makes the checks that a start makes after parsing. */
function checkStart(config: Settings): void {
  compactionOf(config);
  const problem = listenerProblem(config);
  if (problem !== null) throw new Error(problem);
  const log = silentLog();
  const security = openSecurity(config, { log, boundary: new Boundary(log), inMemory: true });
  security.logPeerSettings();
  const { listenClientUrls, listenClientHttpUrls, listenMetricsUrls, listenPeerUrls } = config;
  const clientUrls = [...listenClientUrls, ...listenClientHttpUrls, ...listenMetricsUrls];
  for (const [urls, open, caFile] of [
    [clientUrls, security.forClients, config.trustedCaFile],
    [listenPeerUrls, security.forPeers, config.peerTrustedCaFile],
  ] as const) {
    if (!urls.some((url) => splitUrl(url).secure)) continue;
    open();
    if (caFile !== '') checkAuthorities(caFile);
  }
}

/** A member starts with a CA that it cannot read, but then refuses that CA's clients and peers. */
function checkAuthorities(path: string): void {
  const file = readFileSync(path);
  const { blocks, damaged } = readPem(file);
  if (certificatesIn(blocks).length === 0) throw new Error(`${path} has no CA: ${whyUnread(file)}`);
  if (damaged.includes('CERTIFICATE')) {
    const cure = 'To retire a CA, put # before its BEGIN line';
    throw new Error(`${path} has a CA that cannot be read: ${whyUnread(file)}. ${cure}`);
  }
}
