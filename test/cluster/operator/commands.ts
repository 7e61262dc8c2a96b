// What an operator does to the hosts, as data, and the text by which a person can repeat it.
import { stringify } from 'yaml';

export type Settings = Readonly<Record<string, string | number | boolean>>;
export const FORMS = ['flags', 'variables', 'file'] as const;
export type Form = (typeof FORMS)[number];

/** Starts a process in the directory `name`. */
export interface Start {
  readonly do: 'start';
  readonly name: string;
  readonly url: string;
  readonly form: Form;
  readonly settings: Settings;
  /** Flags that are given whatever the form. */
  readonly flags: Settings;
  /** A joiner is started again until it serves, because a peer may not have applied its addition. */
  readonly role: 'member' | 'joiner' | 'unrelated';
  /** The same start without its mistake, if it has one. */
  readonly corrected?: Start;
}

/** Runs `etcdctl` until it succeeds. The argument `ID` stands for the member at `peerUrl`. */
export interface Etcdctl {
  readonly do: 'etcdctl';
  readonly endpoints: readonly string[];
  readonly args: readonly string[];
  readonly peerUrl?: string;
  /** The end of an error which shows that an earlier attempt has taken effect. */
  readonly isDoneIf?: string;
}

export type Command =
  | Start
  | Etcdctl
  | { readonly do: 'stop'; readonly names: readonly string[]; readonly signal: NodeJS.Signals }
  | { readonly do: 'wipe'; readonly paths: readonly string[] }
  | { readonly do: 'sleep'; readonly seconds: number }
  | { readonly do: 'back up'; readonly name: string; readonly url: string; readonly file: string }
  | { readonly do: 'etcdutl'; readonly name: string; readonly args: readonly string[] }
  /** From here on, only the writes that a backup or a survivor has, or none, must be kept. */
  | { readonly do: 'keep'; readonly backup?: string; readonly survivor?: string }
  /** A member is forced while its peers have no quorum, so the writes that it lacks may be lost. */
  | { readonly do: 'risk'; readonly name: string }
  | { readonly do: 'lock'; readonly url: string }
  /** Writes the configuration file of a member that runs. */
  | { readonly do: 'edit'; readonly name: string; readonly settings: Settings }
  /** Waits until all that was started serves, and the voters have these peer URLs. */
  | { readonly do: 'check'; readonly peerUrls: readonly string[] };

export const CLIENT_PORT = 2379;
export const PEER_PORT = 2380;
export const ROOT_USER = 'root:secret';
export const CONFIG_FILE = 'etcd.yml';

const TLS_FILE = /^(peer-)?(cert-file|key-file|trusted-ca-file)$/;

/** The arguments, variables and configuration file with which a process starts. */
export function launchOf({ form, settings, flags }: Start) {
  const inForm = (wanted: Form) => Object.entries(form === wanted ? settings : {});
  const given = [...inForm('flags'), ...Object.entries(flags)];
  const args = given.map(([name, value]) => `--${name}=${value}`);
  const env = Object.fromEntries(inForm('variables').map(([name, v]) => [variable(name), `${v}`]));
  if (form !== 'file') return { args, env, file: null };
  return { args: [`--config-file=${CONFIG_FILE}`, ...args], env, file: configFile(settings) };
}

const variable = (name: string): string => `ETCD_${name.toUpperCase().replaceAll('-', '_')}`;

export function configFile(settings: Settings): string {
  const plain: Record<string, unknown> = {};
  const sections: Record<string, Record<string, unknown>> = {};
  for (const [name, value] of Object.entries(settings)) {
    const [, peer, file] = TLS_FILE.exec(name) ?? [];
    const section = `${peer ? 'peer' : 'client'}-transport-security`;
    if (file === undefined) plain[name] = value;
    else sections[section] = { ...sections[section], [file]: value };
  }
  return stringify({ ...plain, ...sections }, { lineWidth: 0 });
}

export function textOf(command: Command): string {
  switch (command.do) {
    case 'start': {
      const { args, env, file } = launchOf(command);
      const variables = Object.entries(env).map(([name, value]) => `${name}=${value}`);
      const line = `${command.name}$ ${[...variables, 'etcd', ...args].join(' ')} &`;
      if (file === null) return line;
      return `${textOf({ ...command, do: 'edit' })}\n${line}`;
    }
    case 'etcdctl': {
      const id = `$(etcdctl member list | grep ${command.peerUrl} | cut -d, -f1)`;
      const args = command.args.map((word) => (word === 'ID' ? id : word));
      return `$ etcdctl --endpoints=${command.endpoints} ${args.join(' ')}`;
    }
    case 'stop':
      return command.names.map((name) => `${name}$ kill -${command.signal} %1; wait`).join('\n');
    case 'wipe':
      return `$ rm -rf ${command.paths.join(' ')}`;
    case 'sleep':
      return `$ sleep ${command.seconds}`;
    case 'back up':
      return `$ etcdctl --endpoints=${command.url} snapshot save ${command.file}`;
    case 'etcdutl':
      return `${command.name}$ etcdutl ${command.args.join(' ')}`;
    case 'keep': {
      const source = command.backup ?? command.survivor;
      return `# ${source === undefined ? 'No write' : `Each write that ${source} has`} must be kept.`;
    }
    case 'risk':
      return `# No quorum runs, so a write that ${command.name} lacks may be lost.`;
    case 'lock':
      return `$ etcdctl --endpoints=${command.url} lock lock &`;
    case 'edit':
      return `${command.name}$ cat > ${CONFIG_FILE} <<END\n${configFile(command.settings)}END`;
    case 'check':
      return '# Each running member must serve.';
  }
}
