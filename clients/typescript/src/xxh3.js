// XXH3-128 with the default secret and seed, as in doc/xxhash_spec.md of xxHash. It is the hash that
// Ranch states for contents.
//
// The explorer loads this file as it is, so it is JavaScript. It has no imports, because the
// explorer could not retry one that failed.

const [P32_1, P32_2, P32_3] = [0x9e3779b1n, 0x85ebca77n, 0xc2b2ae3dn];
const [P64_1, P64_2, P64_3] = [0x9e3779b185ebca87n, 0xc2b2ae3d27d4eb4fn, 0x165667b19e3779f9n];
const [P64_4, P64_5] = [0x85ebca77c2b2ae63n, 0x27d4eb2f165667c5n];
const [MIX_1, MIX_2] = [0x165667919e3779f9n, 0x9fb21c651e98df25n];
const SCRAMBLER = Number(P32_1);
const FIRST_SUMS = Int32Array.from(
  [P32_3, P64_1, P64_2, P64_3, P64_4, P32_2, P64_5, P32_1].flatMap((n) => [n, n >> 32n]),
  (n) => Number(BigInt.asIntN(32, n)),
);
const SECRET_HEX =
  'b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221' +
  'b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8' +
  'a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364eac5ac8334d3ebc3c581a0fffa1363eb' +
  '170ddd51b7f0da49d316552629d4689e2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e';
const SECRET = new DataView(
  Uint8Array.from(SECRET_HEX.match(/../g) ?? [], (byte) => Number.parseInt(byte, 16)).buffer,
);
const [STRIPE_BYTES, BLOCK_BYTES] = [64, 1024];
/** Longer inputs use the accumulators. */
const SHORT_BYTES_MAX = 240;
/** Bytes that are hashed without a pause. */
export const PIECE_BYTES = 2 << 20;

/** @typedef {[bigint, bigint]} Pair The low and the high half of a hash. */

/** @param {bigint} n */
const u64 = (n) => BigInt.asUintN(64, n);
/** @param {DataView} view @param {number} at */
const word = (view, at) => view.getBigUint64(at, true);
/** @param {DataView} view @param {number} at */
const half = (view, at) => BigInt(view.getUint32(at, true));
/** @param {number} at */
const key = (at) => word(SECRET, at);
/** @param {bigint} a @param {bigint} b */
const fold = (a, b) => u64(a * b) ^ ((a * b) >> 64n);
/** @param {bigint} n @param {bigint} bits */
const shifted = (n, bits) => u64(n) ^ (u64(n) >> bits);
/** @param {bigint} n */
const avalanche = (n) => shifted(shifted(n, 37n) * MIX_1, 32n);
/** @param {bigint} n */
const avalanche64 = (n) => shifted(shifted(shifted(n, 33n) * P64_2, 29n) * P64_3, 32n);

/** Reverses the order of `count` bytes. @param {bigint} n @param {bigint} count */
function swapped(n, count) {
  let result = 0n;
  for (let i = 0n; i < count; i += 1n) result = (result << 8n) | ((n >> (8n * i)) & 0xffn);
  return result;
}

/** @param {DataView} input @param {number} size @returns {Pair} */
function upTo3(input, size) {
  if (!size) return [avalanche64(key(64) ^ key(72)), avalanche64(key(80) ^ key(88))];
  const [first, middle] = [input.getUint8(0), input.getUint8(size >> 1)];
  const low = BigInt(
    (input.getUint8(size - 1) | (size << 8) | (first << 16) | (middle << 24)) >>> 0,
  );
  const high = BigInt.asUintN(32, (swapped(low, 4n) << 13n) | (swapped(low, 4n) >> 19n));
  return [
    avalanche64(low ^ half(SECRET, 0) ^ half(SECRET, 4)),
    avalanche64(high ^ half(SECRET, 8) ^ half(SECRET, 12)),
  ];
}

/** @param {DataView} input @param {number} size @returns {Pair} */
function upTo8(input, size) {
  const value = (half(input, 0) | (half(input, size - 4) << 32n)) ^ key(16) ^ key(24);
  const product = value * (P64_1 + BigInt(size << 2));
  const high = u64((product >> 64n) + (product << 1n));
  return [shifted(shifted(product ^ (high >> 3n), 35n) * MIX_2, 28n), avalanche(high)];
}

/** @param {DataView} input @param {number} size @returns {Pair} */
function upTo16(input, size) {
  const last = word(input, size - 8);
  const product = (word(input, 0) ^ last ^ key(32) ^ key(40)) * P64_1;
  const value = last ^ key(48) ^ key(56);
  const high = u64((product >> 64n) + value + BigInt.asUintN(32, value) * (P32_2 - 1n));
  const mixed = (u64(product + (BigInt(size - 1) << 54n)) ^ swapped(high, 8n)) * P64_2;
  return [avalanche(mixed), avalanche((mixed >> 64n) + high * P64_2)];
}

/** @param {DataView} input @param {number} size @returns {Pair} */
function upTo240(input, size) {
  let [low, high] = [BigInt(size) * P64_1, 0n];
  /** @param {number} at @param {number} keyAt */
  const mix = (at, keyAt) =>
    fold(word(input, at) ^ key(keyAt), word(input, at + 8) ^ key(keyAt + 8));
  /** @param {number} a @param {number} b @param {number} keyAt */
  const add = (a, b, keyAt) => {
    low = u64((low + mix(a, keyAt)) ^ (word(input, b) + word(input, b + 8)));
    high = u64((high + mix(b, keyAt + 16)) ^ (word(input, a) + word(input, a + 8)));
  };
  if (size <= 128) {
    for (let i = (size - 1) >> 5; i >= 0; i -= 1) add(16 * i, size - 16 * (i + 1), 32 * i);
  } else {
    for (let at = 0; at < 128; at += 32) add(at, at + 16, at);
    [low, high] = [avalanche(low), avalanche(high)];
    for (let at = 128; at + 32 <= size; at += 32) add(at, at + 16, at - 125);
    add(size - 16, size - 32, 103);
  }
  const mixed = low * P64_1 + high * P64_4 + BigInt(size) * P64_2;
  return [avalanche(low + high), u64(-avalanche(mixed))];
}

/**
 * The high half of a sum below 2^72, given its exact low half and the sum as a rounded number. This
 * avoids big integers, which take several times as long.
 * @param {number} rounded @param {number} low
 */
const carry = (rounded, low) => Math.floor((rounded - (low >>> 0)) / 2 ** 32 + 0.5) | 0;

/**
 * Adds up to 16 stripes to the accumulators, of which each has a low and a high half.
 * @param {Int32Array} sums @param {DataView} input @param {number} from @param {number} to
 */
function accumulate(sums, input, from, to, keyAt = 0) {
  for (let lane = 0; lane < 8; lane += 1) {
    let low = sums[2 * lane] ?? 0;
    let high = sums[2 * lane + 1] ?? 0;
    let rounded = low >>> 0;
    const toOther = lane & 1 ? -8 : 8;
    for (let at = from, k = keyAt + 8 * lane; at < to; at += STRIPE_BYTES, k += 8) {
      const own = at + 8 * lane;
      const a = input.getInt32(own, true) ^ SECRET.getInt32(k, true);
      const b = input.getInt32(own + 4, true) ^ SECRET.getInt32(k + 4, true);
      const other = input.getInt32(own + toOther, true);
      low = (low + Math.imul(a, b) + other) | 0;
      rounded += (a >>> 0) * (b >>> 0) + (other >>> 0);
      high = (high + input.getInt32(own + toOther + 4, true)) | 0;
    }
    sums[2 * lane] = low;
    sums[2 * lane + 1] = high + carry(rounded, low);
  }
}

/** Mixes the accumulators after a block. @param {Int32Array} sums */
function scramble(sums) {
  for (let at = 0; at < 16; at += 2) {
    const high = sums[at + 1] ?? 0;
    const low = (sums[at] ?? 0) ^ (high >>> 15) ^ SECRET.getInt32(128 + 4 * at, true);
    const product = Math.imul(low, SCRAMBLER);
    const upper = Math.imul(high ^ SECRET.getInt32(132 + 4 * at, true), SCRAMBLER);
    sums[at] = product;
    sums[at + 1] = upper + carry((low >>> 0) * SCRAMBLER, product);
  }
}

export class Hasher {
  #sums = FIRST_SUMS.slice();
  /** The last stripe of the previous block, and then the present block. */
  #buffer = new Uint8Array(STRIPE_BYTES + BLOCK_BYTES);
  #view = new DataView(this.#buffer.buffer);
  #end = STRIPE_BYTES;
  #size = 0;

  /** @param {Uint8Array} bytes */
  update(bytes) {
    const input = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
    for (let at = 0; at < bytes.length;) {
      // The last block is treated differently, so a full one waits for more bytes.
      if (this.#end === this.#buffer.length) this.#addBlock();
      if (this.#end === STRIPE_BYTES && at + BLOCK_BYTES < bytes.length) {
        for (; at + BLOCK_BYTES < bytes.length; at += BLOCK_BYTES) {
          accumulate(this.#sums, input, at, at + BLOCK_BYTES);
          scramble(this.#sums);
        }
        this.#buffer.set(bytes.subarray(at - STRIPE_BYTES, at));
      }
      const piece = bytes.subarray(at, at + this.#buffer.length - this.#end);
      this.#buffer.set(piece, this.#end);
      this.#end += piece.length;
      at += piece.length;
    }
    this.#size += bytes.length;
    return this;
  }

  /** The hash of the bytes so far, in 32 hexadecimal digits. */
  digest() {
    const size = this.#size;
    const short = size <= 3 ? upTo3 : size <= 8 ? upTo8 : size <= 16 ? upTo16 : upTo240;
    const input = new DataView(this.#buffer.buffer, STRIPE_BYTES);
    const [low, high] = size <= SHORT_BYTES_MAX ? short(input, size) : this.#long();
    return ((high << 64n) | low).toString(16).padStart(32, '0');
  }

  #addBlock() {
    accumulate(this.#sums, this.#view, STRIPE_BYTES, this.#end);
    scramble(this.#sums);
    this.#buffer.copyWithin(0, BLOCK_BYTES);
    this.#end = STRIPE_BYTES;
  }

  /** @returns {Pair} */
  #long() {
    const [sums, last] = [this.#sums.slice(), this.#end - STRIPE_BYTES];
    accumulate(sums, this.#view, STRIPE_BYTES, last);
    accumulate(sums, this.#view, last, this.#end, 121);
    /** @param {number} at */
    const halfAt = (at) => BigInt((sums[at] ?? 0) >>> 0);
    /** @param {bigint} start @param {number} keyAt */
    const merged = (start, keyAt) => {
      /** @param {number} lane */
      const keyed = (lane) =>
        (halfAt(2 * lane) | (halfAt(2 * lane + 1) << 32n)) ^ key(keyAt + 8 * lane);
      return avalanche([0, 2, 4, 6].reduce((n, i) => n + fold(keyed(i), keyed(i + 1)), start));
    };
    const size = BigInt(this.#size);
    return [merged(size * P64_1, 11), merged(~(size * P64_2), 117)];
  }
}

/** @param {Uint8Array} bytes */
export const hash = (bytes) => new Hasher().update(bytes).digest();

/** @type {(blob: Blob, start: number, end: number) => Promise<Uint8Array>} */
export const readRange = async (blob, start, end) =>
  new Uint8Array(await blob.slice(start, end).arrayBuffer());

/** Hashes in pieces, so that other work runs in between. @param {BlobPart} body */
export async function hashOf(body, read = readRange) {
  const [blob, hasher] = [body instanceof Blob ? body : new Blob([body]), new Hasher()];
  for (let start = 0; start < blob.size; start += PIECE_BYTES) {
    hasher.update(await read(blob, start, start + PIECE_BYTES));
  }
  return hasher.digest();
}
