//! Round trips, and input that must be refused.

use super::*;

fn random(length: usize, byte: fn(&mut fastrand::Rng) -> u8) -> Vec<u8> {
    let mut rng = fastrand::Rng::with_seed(1);
    (0..length).map(|_| byte(&mut rng)).collect()
}

fn text(length: usize) -> Vec<u8> {
    random(length, |rng| rng.u8(b'a'..b'h'))
}

fn decode(input: &[u8], piece_bytes: usize) -> Result<Vec<u8>, Error> {
    let (mut decoder, mut output) = (Decoder::default(), Vec::new());
    for piece in input.chunks(piece_bytes) {
        decoder.feed(piece.to_vec().into());
        while !decoder.needs_input() {
            let step = decoder.step()?;
            assert!(step.len() <= Decoder::STEP_BYTES);
            output.extend(step);
        }
    }
    decoder.finish().map(|()| output)
}

#[test]
fn short_and_random_data_is_not_even_tried() {
    let noise = random(1 << 20, |rng| rng.u8(..));
    assert!(!looks_compressible(&text(BYTES_MIN - 1)) && !looks_compressible(&noise));
    assert!(!looks_compressible(&random(1 << 20, |rng| rng.alphanumeric() as u8)));
    assert!(compress(&[noise, text(1 << 20)].concat()).is_some());
}

#[test]
fn pieces_and_members_of_any_size_are_decoded() {
    for length in [0, 1, Decoder::STEP_BYTES, 3 * Decoder::STEP_BYTES + 1] {
        let (plain, mut encoder, mut packed) = (text(length), Encoder::default(), Vec::new());
        for (number, piece) in plain.chunks(100_000).enumerate() {
            packed.extend(encoder.encode(piece, number != 2).unwrap());
        }
        packed.extend(encoder.finish());
        assert_eq!(decompress(&packed, length).unwrap(), plain);
        for piece_bytes in [7, usize::MAX] {
            assert_eq!(decode(&packed.repeat(2), piece_bytes).unwrap(), plain.repeat(2));
        }
    }
}

#[test]
fn truncated_padded_and_oversized_input_is_refused() {
    let packed = compress(&text(1_000)).unwrap();
    assert_eq!(decompress(&packed, 999), Err(Error::TooLarge { bytes_max: 999 }));
    let understated = [&packed[..packed.len() - 4], &[9, 0, 0, 0]].concat();
    let padded = [[&packed[..], b"x"].concat(), Encoder::default().finish().repeat(10_000)];
    let truncated = (0..packed.len()).map(|length| packed[..length].to_vec());
    for input in truncated.chain(padded).chain([understated]) {
        decompress(&input, 1_000).unwrap_err();
        assert_eq!(decode(&input, 100), Err(Error::Damaged));
    }
}
