/** The error for what the kit cannot do with members of another program. */

/**
 * A method or option needs a member in this process, but `ETCD_NODE_PROGRAM` or the option `program`
 * has chosen another program. The option `program: ''` keeps a test on the embedded server.
 */
export class EmbeddedOnlyError extends Error {
  override readonly name = 'EmbeddedOnlyError';

  /** @internal */
  constructor(what: string, program: string | null) {
    super(
      `${what} needs the embedded server, and does not work with ${program}. To keep this test ` +
        `embedded, give it the option program: ''. That is @pytest.mark.etcd(program="") in ` +
        'pytest, and Options{More: Fields{"program": ""}} in Go',
    );
  }
}
