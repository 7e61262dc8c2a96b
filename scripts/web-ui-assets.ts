/** Build plugin that adds the HTML and CSS of the web UI, and licences of bundled packages. */

import { readdirSync, readFileSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import type { Plugin } from 'rolldown';

const PACKAGE_DIRECTORY = /^.*[\\/]node_modules[\\/](?:@[^\\/]+[\\/])?[^\\/]+/;
/** The packages that the programs and the library contain. */
const BUNDLED = ['@exodus/bytes', 'fastest-levenshtein'].map((name) =>
  resolve('node_modules', name),
);

export function webUiAssets(): Plugin {
  return {
    name: 'web-ui-assets',
    generateBundle(_, bundle) {
      const script = Object.values(bundle).find((file) => file.type === 'chunk');
      if (script === undefined) throw new Error('the web UI bundle has no script');
      const css = readFileSync('src/ui/style.css');
      const style = this.emitFile({ type: 'asset', name: 'style.css', source: css });
      const html = readFileSync('src/ui/index.html', 'utf8')
        .replace('main.js', basename(script.fileName))
        .replace('style.css', basename(this.getFileName(style)));
      this.emitFile({ type: 'asset', fileName: 'ui/index.html', source: html });

      const packages = new Set(script.moduleIds.flatMap((id) => PACKAGE_DIRECTORY.exec(id) ?? []));
      const licences = [...packages, ...BUNDLED].sort().map(licenceOf).join('\n');
      this.emitFile({ type: 'asset', fileName: 'licenses.txt', source: licences });
    },
  };
}

function licenceOf(directory: string): string {
  const { name, version } = JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8'));
  const file = readdirSync(directory).find((each) => /^licen[cs]e/i.test(each));
  if (file === undefined) throw new Error(`${name} has no licence file`);
  return `${name} ${version}\n\n${readFileSync(join(directory, file), 'utf8').trim()}\n`;
}
