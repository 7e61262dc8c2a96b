// Copies the manual into an archive or a system package. The files outside docs/ that it links to
// go along, and every link is rewritten for its new place.

import fs from 'node:fs';
import { dirname, join, posix } from 'node:path';

/** A fenced block of code, or else the path in a relative link. */
const LINK = /^( *)```.*?^\1```$|(?<=\]\()([^):#\s]+)(?=[#)])/gms;

/**
 * Copies the manual of the checkout `root` to the directory `folder` within `tree`. `copies` gives
 * pages a further name within `tree`.
 * @type {(root: string, tree: string, folder: string, copies: Record<string, string>) => void}
 */
export function stageManual(root, tree, folder, copies) {
  const placeOf = (source) =>
    posix.join(folder, source.startsWith('docs/') ? source.slice(5) : `project/${source}`);
  const sources = new Set(filesAt(root, 'docs'));

  const relinked = (page, place) =>
    fs.readFileSync(join(root, page), 'utf8').replace(LINK, (text, _, path) => {
      if (path === undefined) return text;
      const target = posix.join(posix.dirname(page), path);
      if (!fs.existsSync(join(root, target))) throw new Error(`${page} links to a missing ${path}`);
      for (const file of filesAt(root, target)) sources.add(file);
      return posix.relative(posix.dirname(place), placeOf(target)) || '.';
    });

  const copy = (source, place) => {
    const data = source.endsWith('.md')
      ? relinked(source, place)
      : fs.readFileSync(join(root, source));
    fs.mkdirSync(dirname(join(tree, place)), { recursive: true, mode: 0o755 });
    fs.writeFileSync(join(tree, place), data);
    fs.chmodSync(join(tree, place), 0o644);
  };

  for (const [place, source] of Object.entries(copies)) copy(source, place);
  // The loop also visits the files that its pages add.
  for (const source of sources) copy(source, placeOf(source));
}

/** The file at `path`, or those below it, without what running an example leaves behind. */
function filesAt(root, path) {
  if (!fs.statSync(join(root, path)).isDirectory()) return [path];
  return fs
    .readdirSync(join(root, path))
    .filter((name) => !/^(\.|node_modules$|__pycache__$)/.test(name))
    .flatMap((name) => filesAt(root, posix.join(path, name)));
}
