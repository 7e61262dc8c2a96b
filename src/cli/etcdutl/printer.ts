/** Prints results in the `--write-out` formats, byte for byte as etcd's tools do. */

import { type Call, CommandError, Exit } from '../commands/command.ts';
import { tableText } from '../commands/table.ts';

/** One result, as table columns, as named fields and as JSON. */
interface Printed {
  readonly columns: readonly (readonly [string, string])[];
  readonly fields: readonly (readonly [string, string | number])[];
  readonly json: Readonly<Record<string, string | number | undefined>>;
}

type Print = (result: Printed) => void;

/**
 * Returns the printer for `--write-out`. As in etcd, an unknown format is rejected here, before the
 * command does its work.
 */
export function printerOf({ flag, out }: Call): Print {
  switch (flag('write-out')) {
    case 'simple':
      return ({ columns }) => out(`${columns.map(([, value]) => value).join(', ')}\n`);
    case 'fields':
      return ({ fields }) => out(fields.map(([name, value]) => `"${name}" : ${value}\n`).join(''));
    case 'json':
      return ({ json }) => out(`${JSON.stringify(json)}\n`);
    case 'table':
      return ({ columns }) => {
        const names = columns.map(([name]) => name);
        out(tableText({ columns: names, rows: [columns.map(([, value]) => value)] }));
      };
    case 'protobuf':
      return () => {
        throw new CommandError(Exit.BAD_FEATURE, 'protobuf not supported as output format');
      };
    default:
      throw new CommandError(Exit.BAD_FEATURE, 'unsupported output format');
  }
}
