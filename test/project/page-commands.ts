// Adapts the commands of two pages of the manual, so that a test can run them in one directory.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { must } from '../../src/base/assert.ts';
import { firstCode } from '../support/markdown.ts';

const read = (page: string) => readFileSync(join(import.meta.dirname, '../../docs', page), 'utf8');

/** The commands of operating/cluster.md that create certificates, changed as security.md tells its reader. */
export function securityCertificates(): string {
  const loop = must(
    /`(for name in .*?)`/.exec(read('operating/security.md'))?.[1],
    'the page gives a loop',
  );
  const recipe = firstCode(read('operating/cluster.md'), 'sh', { containing: 'openssl req -x509' });
  return recipe.replace(/for name in [^;]*/, loop);
}

/** Translates commands for the packaged service on the host of member `n`. */
function onMember(n: string, commands: string): string {
  return commands
    .replace(/systemctl (start|stop)(?: --no-block)? etcd/g, `$1 s${n}`)
    .replaceAll('/etc/etcd/etcd.conf.yml', `s${n}.yml`)
    .replace(/\/var\/lib\/etcd\/(?:default\.)?/g, `s${n}.`)
    .replace(/--name s1 (\S+ https:\/\/[\d.]+\.)1:/, (_, url) => `--name s${n} ${url}${n}:`)
    .replace(/(?<=chown (?:-R )?)etcd:/, '$(id -u)');
}

/**
 * recovery.md is written for three hosts with systemd, and a comment such as `# On s1 and s2` says
 * where its commands run. This translates them for the three members that operating/cluster.md starts on
 * loopback. Throws rather than return a command that would touch this machine's own service.
 */
export function onOneMachine(page: string): string {
  return page.replaceAll('10.0.0.', '127.0.0.').replace(/(?<=```sh\n).*?(?= *```)/gs, (block) => {
    const parts = block.split(/^(?= *# On )/m).flatMap((part) => {
      const members = /^ *# On (.*)/.exec(part)?.[1]?.match(/\d/g);
      return members?.map((n) => onMember(n, part)) ?? part;
    });
    const commands = parts.join('');
    if (/systemctl|\/etc\/|\/var\//.test(commands)) throw new Error(`cannot translate:\n${block}`);
    return commands;
  });
}
