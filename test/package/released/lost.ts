// Compares two versions of a type. Plain assignability cannot: classes with private fields and
// branded types from two builds are never assignable to each other.

type DepthMax = 5;
type Primitive = string | number | bigint | boolean;
type Builtin = Uint8Array | AbortSignal | ReadonlyMap<unknown, unknown> | ReadonlySet<unknown>;
type Keys<T> = T extends unknown ? keyof T : never;
type At<T, K> = T extends unknown ? (K extends keyof T ? T[K] : never) : never;
type Callable = (...args: never) => unknown;
type Argument<F, N> = F extends (...args: infer A) => unknown ? At<A, N> : never;
type Signature<F> = F extends (...args: never) => infer R
  ? { arg0: Argument<F, '0'>; arg1: Argument<F, '1'>; arg2: Argument<F, '2'>; result: Awaited<R> }
  : never;

/** The paths of the properties, parameters and values that `Old` has and `New` lacks. */
export type Lost<
  Old,
  New,
  Path extends string,
  Depth extends 0[] = [],
> = Depth['length'] extends DepthMax
  ? never
  : unknown extends New
    ? never
    : Old extends Builtin
      ? never
      : Old extends Primitive
        ? Old extends New | object
          ? never
          : Path
        : Old extends Callable
          ? LostKeys<Signature<Old>, Signature<New>, Path, Depth>
          : Old extends readonly (infer Item)[]
            ? Lost<Item, At<New, number>, Path, [...Depth, 0]>
            : Old extends object
              ? LostKeys<Old, New, Path, Depth>
              : never;

/** The one option that was removed on purpose is left out. */
type Kept<Old> = Exclude<keyof Old & string, 'extOpenMemberList'>;

type LostKeys<Old, New, Path extends string, Depth extends 0[]> = {
  [K in Kept<Old>]: K extends Keys<New>
    ? Lost<Old[K], At<New, K>, `${Path}.${K}`, [...Depth, 0]>
    : `${Path}.${K}`;
}[Kept<Old>];
