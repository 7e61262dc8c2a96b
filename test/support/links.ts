// Finds the relative links of Markdown pages, and checks them as a reader's browser would.
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join, sep } from 'node:path';
import { withoutCode } from './markdown.ts';

export interface Link {
  /** The page's path from the root. */
  readonly page: string;
  readonly link: string;
}

const proseOf = (root: string, page: string): string =>
  withoutCode(readFileSync(join(root, page), 'utf8'));

export function linksOf(root: string, page: string): Link[] {
  const links = proseOf(root, page).match(/(?<=\]\()[^):\s]+(?=\))/g) ?? [];
  return links.map((link) => ({ page, link }));
}

export function targetOf({ page, link }: Link): string {
  const [file] = link.split('#');
  return file ? join(dirname(page), file) : page;
}

/** The anchors that GitHub gives to a page's headings. */
function anchorsOf(root: string, page: string): string[] {
  const headings = proseOf(root, page).match(/(?<=^#+ ).+$/gm) ?? [];
  return headings.map((heading) =>
    heading
      .toLowerCase()
      .replace(/[^\p{L}\p{N}_ -]/gu, '')
      .replaceAll(' ', '-'),
  );
}

/** Whether the link leads to an existing file and heading within `root`. */
export function resolves(root: string, link: Link): boolean {
  const [target, anchor] = [targetOf(link), link.link.split('#')[1]];
  if (target.split(sep)[0] === '..' || !existsSync(join(root, target))) return false;
  return anchor === undefined || anchorsOf(root, target).includes(anchor);
}

/** Checks all pages of an unpacked package. Throws if it lacks the manual, which would pass. */
export function deadLinksIn(root: string): Link[] {
  const links = readdirSync(root, { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.md') && !path.includes('node_modules'))
    .flatMap((page) => linksOf(root, page));
  if (links.length < 500) throw new Error(`${root} has only ${links.length} links`);
  return links.filter((link) => !resolves(root, link));
}
