// The relay of `ranch-chaos`, which behaves like a bad network.

import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';

export interface Relay {
  url: string;
  /** Replaces the rule, and returns how often the last one was applied. */
  set(rule: string): Promise<number>;
}

export async function withRelay<T>(use: (relay: Relay) => Promise<T>): Promise<T> {
  const server = new URL(process.env.RANCH_URL ?? '').host;
  const child = spawn(process.env.RANCH_CHAOS ?? '', ['relay', server]);
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const set = async (rule: string) => {
    child.stdin.write(`${rule}\n`);
    return Number((await lines.next()).value);
  };
  try {
    return await use({ url: String((await lines.next()).value), set });
  } finally {
    child.stdin.end();
  }
}
