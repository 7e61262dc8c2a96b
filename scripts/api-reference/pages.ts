/** Renders the API as one page per topic. API Documenter would write a page for each member. */

import { errors } from '../../src/base/errors.ts';
import { codeName } from '../../src/client/errors.ts';
import { streamMethods, unaryMethods } from '../../src/client/rpc.ts';
import { optionType } from '../option-comments.ts';
import type { Item } from './extract.ts';
import { anchorOf, code, page, table } from './markdown.ts';

interface Topic {
  readonly title: string;
  readonly purpose: string;
}

const TOPICS = {
  'test-kit': {
    title: 'Test kit',
    purpose:
      'The test kit starts members and clusters inside a Node.js process, controls their ' +
      'time and injects faults.',
  },
  'server-options': {
    title: 'Server options',
    purpose: 'These settings can be passed to `startEtcd`, `startCluster` and `startEtcdInThread`.',
  },
  client: {
    title: 'Client',
    purpose:
      'The client works with any etcd v3 server. Start with `connect`; the methods for keys, ' +
      'watches, leases and locks are those of `Namespace`.',
  },
  simulation: {
    title: 'Simulation',
    purpose: '`simulate` runs your code against a simulated cluster, with reproducible faults.',
  },
  errors: {
    title: 'Errors',
    purpose:
      'The client fails with a `ClientError` or one of its subclasses. The other errors come ' +
      'from the test kit.',
  },
} satisfies Record<string, Topic>;

const INTRODUCTION = `This reference describes everything that the package exports. It is
generated from the doc comments that your editor shows.

- Import from \`etcd-node\`, unless a heading names another entry point.
- In the examples, \`client\` is the result of \`connect\`, and \`etcd\` is the result of
  \`startEtcd\`.
- \`await using\` closes an object at the end of its block.
- Where a function returns a promise, "throws" means that the promise rejects.
- An error such as \`etcdErrors.leaseNotFound\` stands for a \`ClientError\` for which
  \`error.is(etcdErrors.leaseNotFound)\` is true.`;

const TAG_TITLES = { deprecated: 'Deprecated', throws: 'Throws', example: 'Example' };

/** The members of mapped types, which their declarations do not list. */
const COMPUTED_MEMBERS = new Map([
  [
    'etcdErrors',
    table(
      ['Name', 'Code', 'Text'],
      Object.entries(errors).map(([name, error]) => [
        code(name),
        codeName(error.code),
        error.message,
      ]),
    ),
  ],
  [
    'Rpc',
    table(
      ['Method', 'RPC'],
      Object.entries({ ...unaryMethods, ...streamMethods }).map(([name, { path }]) => [
        code(name),
        path,
      ]),
    ),
  ],
]);

/** Replaces the declarations whose type-level machinery tells a reader less than their comment. */
const PLAIN_SIGNATURES = new Map([['Options', 'interface Options']]);

function topicOf({ name, file }: Item): keyof typeof TOPICS {
  if (file.startsWith('kit/simulation/')) return 'simulation';
  if (name.endsWith('Error') || file.endsWith('/errors.d.ts')) return 'errors';
  if (file.startsWith('client/')) return 'client';
  return file.startsWith('config/') ? 'server-options' : 'test-kit';
}

/** Returns the text of each page, by its path under docs/. */
export function apiPages(api: readonly Item[]): Map<string, string> {
  const targets = linkTargets(api);
  const pages = new Map<string, string>();
  const index = [INTRODUCTION];
  for (const [topic, { title, purpose }] of Object.entries(TOPICS)) {
    const items = api.filter((item) => topicOf(item) === topic).sort(byRankAndName);
    const exported = items.filter(({ isExported }) => isExported).map(({ name }) => code(name));
    const contents = [...new Set(exported)].join(',\n');
    const conventions = 'The [overview](README.md) explains the conventions of this reference.';
    const text = page(`${title} reference`, [
      `${purpose}\n${conventions}`,
      contents,
      ...sections(items),
    ]);
    pages.set(`api/${topic}.md`, linked(text, targets).replaceAll(`](${topic}.md#`, '](#'));
    index.push(
      `## ${title}`,
      `${purpose}\nSee the [${title.toLowerCase()} reference](${topic}.md).`,
      contents,
    );
  }
  index.push(
    '## Control API',
    'The [control API reference](control.md) lists the HTTP routes that offer the test ' +
      'kit to other languages.',
  );
  return pages.set('api/README.md', linked(page('API reference', index), targets));
}

/** Functions, variables and the server's options come first, then exported types, then helper types. */
function byRankAndName(a: Item, b: Item): number {
  const rank = ({ name, kind, isExported }: Item): number => {
    if (kind === 'Function' || kind === 'Variable' || name === 'Options') return 0;
    return isExported ? 1 : 2;
  };
  return rank(a) - rank(b) || a.name.localeCompare(b.name, 'en');
}

function sections(items: readonly Item[], parent?: Item): string[] {
  return items.flatMap((item, i) => {
    const { name, signature, uses, members } = item;
    const overloads = items.slice(0, i).filter((other) => other.name === name);
    if (overloads.some((other) => other.signature === signature)) return [];
    const heading = parent === undefined ? `## ${name}` : `### ${parent.name}.${name}`;
    const properties = members.filter(({ type }) => type !== null);
    return [
      overloads.length === 0 ? heading : '',
      `\`\`\`ts\n${PLAIN_SIGNATURES.get(name) ?? signature}\n\`\`\``,
      ...comment(item),
      item.isExported || parent !== undefined ? '' : 'This type cannot be imported by name.',
      seeAlso(uses.filter((used) => used !== parent?.name)),
      COMPUTED_MEMBERS.get(name) ?? '',
      properties.map(property).join('\n'),
      ...sections(
        members.filter(({ type }) => type === null),
        item,
      ),
    ];
  });
}

function property(item: Item): string {
  const { name, isOptional, uses } = item;
  const declared = String(item.type)
    .replace(/\s+/g, ' ')
    .replace(/ \| undefined$/, '');
  const type = declared.startsWith('Required<Computed>') ? optionType(name) : declared;
  const text = [...comment(item), seeAlso(uses.filter((used) => used !== type))].join('\n').trim();
  return `- **${name}${isOptional ? '?' : ''}**: ${code(type)}\\\n${text.replace(/^/gm, '  ')}`;
}

function comment({ name, summary, tags }: Item): string[] {
  const blocks = tags.map(([tag, text]) => {
    const title = Reflect.get(TAG_TITLES, tag);
    if (title === undefined) throw new Error(`the reference cannot show the @${tag} of ${name}`);
    return `**${title}:**${tag === 'example' ? '\n\n' : ' '}${text}`;
  });
  return [summary, ...blocks];
}

function seeAlso(names: readonly string[]): string {
  return names.length === 0 ? '' : `See also ${names.map(code).join(', ')}.`;
}

/** Maps names such as `Etcd` and `Etcd.reset` to their page and anchor. */
export function linkTargets(api: readonly Item[]): Map<string, string> {
  const targets = new Map<string, string>();
  for (const item of api) {
    const at = (heading: string): string => `${topicOf(item)}.md#${anchorOf(heading)}`;
    targets.set(item.name, at(item.name));
    for (const { name, type } of item.members) {
      const full = `${item.name}.${name}`;
      targets.set(full, at(type === null ? full : item.name));
    }
  }
  return targets;
}

/** Turns the code spans that name an item into links. Code blocks stay as they are. */
function linked(text: string, targets: ReadonlyMap<string, string>): string {
  return text.replace(/```.*?```|`([^`]+)`/gs, (span, name = '', at: number) => {
    // Outside a list of contents, `key` usually means an option and not the function.
    const isAmbiguous = name === 'key' && !text.startsWith(`\n${span},\n`, at - 1);
    return targets.has(name) && !isAmbiguous ? `[${span}](${targets.get(name)})` : span;
  });
}
