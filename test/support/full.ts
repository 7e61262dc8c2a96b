/** With FULL=1, the long tests also run the combinations that repeat a story of another test. */
export const IS_FULL = Boolean(process.env['FULL']);
