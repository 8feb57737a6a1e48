// Makes one call of a case with the TypeScript library. Arguments: library, call, patience, text.

import assert from 'node:assert/strict';

const [library, call, patience, text] = process.argv.slice(2);
const { Ranch, RanchError } = await import(library);
const ranch = new Ranch({ patience: patience * 1_000, timeout: 3_600_000 });
const calls = {
  write: () => ranch.write('a.md', text),
  read: () => ranch.read('a.md'),
  revoke: () => ranch.revokeKey('ann', 'k-1'),
};
try {
  assert.ok(await calls[call]());
} catch (error) {
  if (!(error instanceof RanchError)) throw error;
  const effect = error.outcomeUnknown ? '; this request may have been applied' : '';
  console.error(`ranch: ${error.message}${effect}`);
  process.exitCode = 1;
}
