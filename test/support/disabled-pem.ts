/** Edits after which Go no longer reads a PEM block. */
export const DISABLED_BY: Readonly<Record<string, (pem: string) => string>> = {
  '"# " before every line': (pem) => pem.replace(/^(?=.)/gm, '# '),
  '"#" before every line': (pem) => pem.replace(/^(?=.)/gm, '#'),
  '"#" before the first line': (pem) => `#${pem}`,
  '"#" before the last line': (pem) => pem.replace('-----END', '#$&'),
  '"#" before the lines between': (pem) => pem.replace(/^(?=[^-])/gm, '#'),
  '"#" before it all on one line': (pem) => `# ${pem.replaceAll('\n', ' ')}\n`,
  '"//" before every line': (pem) => pem.replace(/^(?=.)/gm, '//'),
  'a word before the first line': (pem) => `retired ${pem}`,
  'a word after the first line': (pem) => pem.replace('\n', ' disabled\n'),
  'a word after the last line': (pem) => `${pem.trimEnd()} retired\n`,
  'a sixth dash': (pem) => `-${pem}`,
  'another label at the end': (pem) => pem.replace('END ', 'END OLD '),
  'no last line': (pem) => pem.replace(/-----END.*\n/, ''),
  // OpenSSL reads a line in pieces of 254 characters, and takes each for a line.
  'a long comment before the first line': (pem) => '#'.repeat(254) + pem,
  'a comment that ends in a line separator': (pem) => `#\u2028${pem}`,
};
