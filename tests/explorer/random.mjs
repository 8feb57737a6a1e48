// Seeded choices. $EXPLORER_SEEDS lists other seeds than the usual ones.

export const SEEDS = (process.env.EXPLORER_SEEDS ?? '1 2').split(' ').map(Number);

/** Returns numbers below a limit. @param {number} seed */
export function generator(seed) {
  let state = Math.imul(seed, 0x9e3779b1) | 1;
  return (/** @type {number} */ limit) => {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    return (state >>> 0) % limit;
  };
}
