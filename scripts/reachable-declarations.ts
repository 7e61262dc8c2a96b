/**
 * Tree shaking for declaration files: keeps the statements that the entry points' exports refer to,
 * directly or not.
 */

import { posix } from 'node:path';
import { type ESTree, parseSync } from 'rolldown/utils';

const ALL = '*';

type Reference = readonly [module: string, name: string];

/** A declaration, or one name of an import or export list. */
interface Statement {
  readonly names: readonly string[];
  readonly text: string;
  readonly references: readonly Reference[];
}

/** Returns the remaining text of each module. Modules are paths without an extension. */
export function reachableDeclarations(
  entryPoints: readonly string[],
  read: (module: string) => string,
): Map<string, string> {
  const modules = new Map<string, Statement[]>();
  const kept = new Set<Statement>();
  const keep = ([module, name]: Reference): void => {
    const statements = modules.get(module) ?? statementsOf(module, read(module));
    modules.set(module, statements);
    for (const statement of statements) {
      const isNeeded = name === ALL || statement.names.some((own) => own === name || own === ALL);
      if (!isNeeded || kept.has(statement)) continue;
      kept.add(statement);
      statement.references.forEach(keep);
    }
  };
  for (const module of entryPoints) keep([module, ALL]);
  return new Map(
    [...modules].map(([module, statements]) => {
      const texts = statements.filter((one) => kept.has(one)).map(({ text }) => text);
      // Without an export list, a declaration file exports everything that it declares.
      return [module, [...texts, 'export {};\n'].join('\n')];
    }),
  );
}

function statementsOf(module: string, source: string): Statement[] {
  const { program, errors } = parseSync(`${module}.d.ts`, source);
  if (errors.length > 0) throw new Error(`${module}.d.ts: ${errors[0]?.message}`);
  const slice = ({ start, end }: ESTree.Span): string => source.slice(start, end);
  const imported = (path: string, name: string): Reference[] =>
    path.startsWith('.') ? [[posix.join(module, '..', path.replace(/\.[jt]s$/, '')), name]] : [];

  function referencesOf(node: ESTree.Node): Reference[] {
    const inner = Object.entries(node)
      .filter(([field]) => field !== 'key' || ('computed' in node && node.computed))
      .flatMap(([, value]) => value)
      .flatMap((child) => (typeof child?.type === 'string' ? referencesOf(child) : []));
    if (node.type === 'Identifier') return [[module, node.name], ...inner];
    if (node.type !== 'TSImportType' && node.type !== 'ExportAllDeclaration') return inner;
    const name =
      'qualifier' in node && node.qualifier?.type === 'Identifier' && node.qualifier.name;
    return [...imported(node.source.value, name || ALL), ...inner];
  }

  return program.body.flatMap((node, i): Statement[] => {
    const declaration = node.type === 'ExportNamedDeclaration' ? node.declaration : node;
    if (!('specifiers' in node) || (declaration !== node && declaration !== null)) {
      const text = source.slice(program.body[i - 1]?.end ?? 0, node.end).trim();
      return [{ names: namesOf(declaration ?? node), text, references: referencesOf(node) }];
    }
    return node.specifiers.map((one) => {
      const isExport = one.type === 'ExportSpecifier';
      const from = isExport ? slice(one.local) : 'imported' in one ? slice(one.imported) : ALL;
      return {
        names: [slice(isExport ? one.exported : one.local)],
        text: slice(node).replace(/\{.*\}/s, () => `{ ${slice(one)} }`),
        references: node.source ? imported(node.source.value, from) : [[module, from]],
      };
    });
  });
}

/** `ALL` for a statement without a name, which is kept whenever its module is. */
function namesOf(node: ESTree.Node): string[] {
  if (node.type === 'VariableDeclaration') return node.declarations.flatMap(namesOf);
  if (node.type === 'TSModuleDeclaration') return [ALL];
  return ['id' in node && node.id?.type === 'Identifier' ? node.id.name : ALL];
}
