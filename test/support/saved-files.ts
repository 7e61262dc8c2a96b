// The ways in which editors and shells save the same text.
export const SAVED_AS: Readonly<Record<string, (text: string) => Buffer>> = {
  'UTF-8': (text) => Buffer.from(text),
  'UTF-8 with a BOM': (text) => Buffer.from(`\ufeff${text}`),
  CRLF: (text) => Buffer.from(text.replaceAll('\n', '\r\n')),
  CR: (text) => Buffer.from(text.replaceAll('\n', '\r')),
  'UTF-16LE': (text) => Buffer.from(`\ufeff${text.replaceAll('\n', '\r\n')}`, 'utf16le'),
  'UTF-16BE': (text) => Buffer.from(`\ufeff${text}`, 'utf16le').swap16(),
  'blank lines': (text) => Buffer.from(text.replaceAll('\n', '\n\n')),
  'trailing white space': (text) => Buffer.from(text.replaceAll('\n', ' \t\n')),
  'indented text': (text) => Buffer.from(text.replace(/^/gm, '  ')),
  'no final newline': (text) => Buffer.from(text.trimEnd()),
};

/** The forms in which Go cannot read a PEM block. */
export const UNREADABLE_PEM = ['UTF-8 with a BOM', 'CR', 'UTF-16LE', 'UTF-16BE', 'indented text'];
