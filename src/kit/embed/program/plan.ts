/** Adapts the options of a store or cluster to another program, or refuses them. */

import { EmbeddedOnlyError } from '../embedded-only-error.ts';
import { isSecure, LOG_SETTINGS, type Plan } from '../options.ts';
import type { Program } from './program.ts';

export function planFor(program: Program, plan: Plan, isCluster: boolean): Plan {
  const { extBehaveAs: _, extOrderSeed: __, ...ofEtcd } = plan.settings;
  const [what] = embeddedOnly({ ...plan, settings: ofEtcd }, program, isCluster);
  if (what !== undefined) throw new EmbeddedOnlyError(what, program.path);
  return program.isEtcdNode ? plan : { ...plan, settings: ofEtcd };
}

function* embeddedOnly(plan: Plan, program: Program, isCluster: boolean): Iterable<string> {
  const { kit, settings } = plan;
  const { listenClientUrls = [], listenPeerUrls } = settings;
  if (kit.time === 'manual') yield 'manual time';
  // The kit reads the program's log, and has proxies in front of its ports.
  for (const name of LOG_SETTINGS) if (name in settings) yield `the option ${name}`;
  if (listenClientUrls.length !== 1) yield 'more than one client URL';
  if (listenClientUrls.some((url) => url.startsWith('unix'))) yield 'a Unix socket';
  if (isCluster && isSecure(listenPeerUrls)) yield 'TLS between members';
  if (program.isEtcdNode) return;
  if (kit.behaveAs === 'etcd-node') yield "behaveAs: 'etcd-node'";
  for (const name of Object.keys(settings)) if (/^ext[A-Z]/.test(name)) yield `the option ${name}`;
}
