/** Draws tables as etcd's tools do, with centred headings and right-aligned cells. */

export interface Table {
  readonly columns: readonly string[];
  readonly rows: readonly (readonly string[])[];
}

export function tableText({ columns, rows }: Table): string {
  const heads = columns.map((name) => name.toUpperCase().replaceAll('_', ' '));
  const widths = heads.map((head, i) =>
    Math.max(head.length, ...rows.map((row) => (row[i] ?? '').length)),
  );
  const rule = (left: string, middle: string, right: string): string =>
    `${left}${widths.map((width) => '─'.repeat(width + 2)).join(middle)}${right}\n`;
  const line = (cells: readonly string[]): string => `│${cells.join('│')}│\n`;
  const lines = rows.map((row) =>
    line(widths.map((width, i) => ` ${(row[i] ?? '').padStart(width)} `)),
  );
  return [
    rule('┌', '┬', '┐'),
    line(widths.map((width, i) => ` ${centred(heads[i] ?? '', width)} `)),
    ...(rows.length === 0 ? [] : [rule('├', '┼', '┤')]),
    ...lines,
    rule('└', '┴', '┘'),
  ].join('');
}

function centred(text: string, width: number): string {
  const left = Math.floor((width - text.length) / 2);
  return `${' '.repeat(left)}${text}`.padEnd(width);
}
