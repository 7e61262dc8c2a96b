/** Keeps the kit's objects by number and executes operations on them, for any transport. */

import { ValueError } from '../../config/go-text.ts';
import { startEtcd } from '../member.ts';
import { KIT, type Kind, OPERATIONS, type Operation, PROPERTIES } from './operations.ts';

export class Dispatcher {
  readonly #objects = new Map<number, { readonly kind: Kind; readonly object: object }>([
    [KIT.target, { kind: 'kit', object: { startEtcd } }],
  ]);
  #lastTarget = KIT.target;

  async call(target: number, name: string, args: readonly unknown[]): Promise<unknown> {
    const found = this.#objects.get(target);
    if (found === undefined) throw new ValueError('this etcd is closed: start a new one');
    const { kind, object } = found;
    const operations: Readonly<Record<string, Operation>> = OPERATIONS[kind];
    const operation = Object.hasOwn(operations, name) ? operations[name] : undefined;
    if (operation === undefined) throw new ValueError(`a ${kind} has no operation ${name}`);
    // Frees the member's data. A closed link or a cleared fault can still be asked.
    if (kind === 'member' && name === 'close') this.#objects.delete(target);
    const value = Reflect.get(object, name);
    const result = await (typeof value === 'function' ? value.apply(object, args) : value);
    return operation.creates === undefined ? result : this.#keep(operation.creates, result);
  }

  #keep(kind: Kind, object: object) {
    const target = ++this.#lastTarget;
    this.#objects.set(target, { kind, object });
    const properties = PROPERTIES[kind].map((name) => [name, Reflect.get(object, name)]);
    return { target, properties: Object.fromEntries(properties) };
  }
}
