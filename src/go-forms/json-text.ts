/** JSON text that is byte for byte what Go's encoding/json writes. */

/** Encodes JSON as Go does, escaping `<`, `>`, `&`, U+2028 and U+2029. */
export function goJson(value: unknown): string {
  return JSON.stringify(value).replace(
    /[<>&\u2028\u2029]/g,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}
