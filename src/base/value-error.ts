/** An invalid option, argument or setting. */
export class ValueError extends Error {
  override readonly name = 'ValueError';
}
