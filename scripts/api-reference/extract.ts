/**
 * Reads the public API from the built declarations. API Extractor has its own compiler, whereas
 * TypeDoc needs the project's TypeScript to have the JavaScript API that version 7 dropped.
 */

import { cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Extractor, ExtractorConfig } from '@microsoft/api-extractor';
import {
  ApiDeclaredItem,
  ApiExportedMixin,
  ApiModel,
  ApiOptionalMixin,
  ApiPropertyItem,
} from '@microsoft/api-extractor-model';

/** A function, variable, class or type, or one of its members. Each overload is an item. */
export interface Item {
  readonly name: string;
  readonly kind: string;
  /** Its declaration file, relative to dist/esm. */
  readonly file: string;
  /** False for a type that appears in a signature but cannot be imported. */
  readonly isExported: boolean;
  readonly isOptional: boolean;
  readonly signature: string;
  /** The type of a property. Null for anything else. */
  readonly type: string | null;
  /** The names of the documented types in its signature. */
  readonly uses: readonly string[];
  readonly summary: string;
  readonly tags: readonly (readonly [tag: string, text: string])[];
  readonly members: readonly Item[];
}

export const ROOT = join(import.meta.dirname, '../..');

/** Helper types from these files are left out: protocol messages and type-level machinery. */
const INTERNAL = /^(codec|server|member|base)\/|^client\/(rpc|raw)\.|computed-options/;

/** Copies the package's manifest and declarations into an empty directory. */
export function copyPackage(directory: string): void {
  for (const path of ['package.json', 'dist/esm']) {
    cpSync(join(ROOT, path), join(directory, path), { recursive: true });
  }
  symlinkSync(join(ROOT, 'node_modules'), join(directory, 'node_modules'), 'junction');
}

/** Returns the exports of all entry points of a copied package, and the types that they use. */
export function extractApi(directory: string): Item[] {
  const all = loadModel(directory);
  const usedBy = ({ excerptTokens }: ApiDeclaredItem): ApiDeclaredItem[] =>
    excerptTokens
      .flatMap(({ canonicalReference }) => all.get(String(canonicalReference)) ?? [])
      .filter(
        (item) => isExported(item) || (item.kind !== 'Variable' && !INTERNAL.test(fileOf(item))),
      );
  const reached = new Set([...all.values()].filter(isExported));
  for (const item of reached) {
    for (const used of [item, ...membersOf(item)].flatMap(usedBy)) reached.add(used);
  }
  const itemOf = (item: ApiDeclaredItem): Item => ({
    name: nameOf(item),
    kind: item.kind,
    file: fileOf(item),
    isExported: isExported(item),
    isOptional: ApiOptionalMixin.isBaseClassOf(item) && item.isOptional,
    signature: item.excerpt.text.replace(/^(export )?(declare )?|import\(".*?"\)\./g, '').trim(),
    type: item instanceof ApiPropertyItem ? item.propertyTypeExcerpt.text : null,
    uses: [...new Set(usedBy(item).map(nameOf))],
    ...commentOf(item),
    members: membersOf(item).map(itemOf),
  });
  return [...reached].map(itemOf);
}

/** Returns every declaration by its canonical reference. */
function loadModel(directory: string): Map<string, ApiDeclaredItem> {
  const manifest = join(directory, 'package.json');
  const [entry, model] = [join(directory, 'all.d.ts'), join(directory, 'api.json')];
  // API Extractor takes one entry point, so each of the package's becomes a namespace of that one.
  const others = Object.keys(JSON.parse(readFileSync(manifest, 'utf8')).exports)
    .filter((path) => !['.', './package.json', './proto/*'].includes(path))
    .map((path, i) => `export * as entry${i} from './dist/esm/${path.slice(2)}.ts';`);
  writeFileSync(entry, ["export * from './dist/esm/index.ts';", ...others].join('\n'));
  const compilerOptions = { module: 'nodenext', lib: ['esnext'], types: ['node'] };
  const config = ExtractorConfig.prepare({
    configObjectFullPath: undefined,
    packageJsonFullPath: manifest,
    configObject: {
      projectFolder: directory,
      mainEntryPointFilePath: entry,
      // The declarations are type-checked by a test of their own.
      compiler: {
        skipLibCheck: true,
        overrideTsconfig: {
          files: [entry],
          compilerOptions: { ...compilerOptions, skipLibCheck: true },
        },
      },
      docModel: { enabled: true, apiJsonFilePath: model, includeForgottenExports: true },
    },
  });
  if (!Extractor.invoke(config).succeeded) throw new Error('API Extractor failed: see its output');
  const items = new ApiModel()
    .loadPackage(model)
    .entryPoints.flatMap(({ members }) => members)
    .flatMap((item) => (item.kind === 'Namespace' ? item.members : item))
    .filter((item) => item instanceof ApiDeclaredItem);
  return new Map(items.map((item) => [String(item.canonicalReference), item]));
}

function isExported(item: ApiDeclaredItem): boolean {
  return ApiExportedMixin.isBaseClassOf(item) && item.isExported;
}

function fileOf(item: ApiDeclaredItem): string {
  return (item.fileUrlPath ?? '').replace('dist/esm/', '');
}

function nameOf(item: ApiDeclaredItem): string {
  // API Extractor numbers the declarations that share a name.
  const name = item.displayName.replace(/_\d+$/, '');
  if (item.parent?.kind !== 'Namespace') return name;
  return `${name} (etcd-node/${fileOf(item).replace('.d.ts', '')})`;
}

/** Leaves out the constructor and `name` of an error class, which users only catch. */
function membersOf({ displayName, members }: ApiDeclaredItem): ApiDeclaredItem[] {
  const omitted = displayName.endsWith('Error') ? ['(constructor)', 'name'] : [];
  return members
    .filter((member) => member instanceof ApiDeclaredItem)
    .filter((member) => !omitted.includes(member.displayName));
}

function commentOf({ tsdocComment }: ApiDeclaredItem): Pick<Item, 'summary' | 'tags'> {
  const text = (tsdocComment?.emitAsTsdoc() ?? '').replace(/^(\/\*\*| \*\/| \* ?)/gm, '');
  const [summary = '', ...blocks] = text.split(/^@/m);
  const tags = blocks.map((block) => {
    const [tag = ''] = block.split(/\s/, 1);
    return [tag, block.slice(tag.length).trim()] as const;
  });
  // API Extractor adds a release tag to every comment.
  return { summary: summary.trim(), tags: tags.filter(([tag]) => tag !== 'public') };
}
