//! The vectors of texts, with one byte for each dimension.
//!
//! ```text
//! vector = scale f32, then component i8 for each dimension
//! ```
//!
//! The scale is big-endian, and gives the vector the length 1. Components are multiplied as
//! integers, so all processors compute the same similarity.

use wide::bytemuck::cast;
use wide::{i16x8, i32x4};

/// Maximum number of dimensions of a vector.
pub const DIMENSIONS_MAX: usize = 4_096;

/// An encoded vector.
#[derive(Clone, Copy, Debug)]
pub struct Vector<'a> {
    scale: f32,
    components: &'a [u8],
}

impl<'a> Vector<'a> {
    /// Encodes the direction of a vector. `None` if it has none, or too many dimensions.
    pub fn encode(values: &[f32]) -> Option<Vec<u8>> {
        let largest = values.iter().fold(0.0, |largest: f32, value| largest.max(value.abs()));
        let is_finite = values.iter().all(|value| value.is_finite());
        if !is_finite || !largest.is_normal() || values.len() > DIMENSIONS_MAX {
            return None;
        }
        let byte = |value: &f32| ((value / largest * 127.0).round() as i8).cast_unsigned();
        let components: Vec<u8> = values.iter().map(byte).collect();
        let scale = 1.0 / (dot(&components, &components) as f32).sqrt();
        Some([&scale.to_be_bytes()[..], &components].concat())
    }

    /// `None` if there are too few bytes.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (scale, components) = bytes.split_first_chunk()?;
        Some(Self { scale: f32::from_be_bytes(*scale), components })
    }

    /// Encodes the weighted mean of vectors with equal dimensions. `None` if it has no direction.
    pub fn mean(vectors: impl IntoIterator<Item = (Self, f32)>) -> Option<Vec<u8>> {
        let mut sums = Vec::new();
        for (vector, weight) in vectors {
            sums.resize(vector.dimensions(), 0.0);
            for (sum, byte) in sums.iter_mut().zip(vector.components) {
                *sum += f32::from(byte.cast_signed()) * vector.scale * weight;
            }
        }
        Self::encode(&sums)
    }

    pub fn dimensions(self) -> usize {
        self.components.len()
    }

    /// The cosine of the angle between two vectors; `None` if their dimensions differ. It is
    /// rounded to four decimals, so that a minimum refers to the number that a client sees.
    pub fn similarity(self, other: Vector<'_>) -> Option<f32> {
        (self.dimensions() == other.dimensions()).then(|| {
            let cosine = dot(self.components, other.components) as f32 * self.scale * other.scale;
            // The integer has no negative zero, which would be sorted behind zero.
            f32::from((cosine * 1e4 + 0.5_f32.copysign(cosine)) as i16) / 1e4
        })
    }
}

fn dot(one: &[u8], other: &[u8]) -> i32 {
    let ((one, one_rest), (other, other_rest)) = (one.as_chunks::<16>(), other.as_chunks::<16>());
    let mut sums = i32x4::default();
    for (one, other) in one.iter().zip(other) {
        let (one, other): (i16x8, i16x8) = (cast(*one), cast(*other));
        // Each lane has two components, which the shifts extend with their signs.
        sums += (one >> 8_u32).dot(other >> 8_u32);
        sums += ((one << 8_u32) >> 8_u32).dot((other << 8_u32) >> 8_u32);
    }
    let signed = |byte: &u8| i32::from(byte.cast_signed());
    let rest = one_rest.iter().zip(other_rest).map(|(one, other)| signed(one) * signed(other));
    sums.reduce_add() + rest.sum::<i32>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similarities_are_close_to_those_of_the_exact_vectors() {
        let mut random = fastrand::Rng::with_seed(1);
        let dot =
            |one: &[f32], other: &[f32]| one.iter().zip(other).map(|(a, b)| a * b).sum::<f32>();
        for dimensions in [1, 3, 16, 37, 384, DIMENSIONS_MAX] {
            let mut make = || (0..dimensions).map(|_| random.f32() - 0.3).collect::<Vec<_>>();
            let (one, other) = (make(), make());
            let exact = dot(&one, &other) / f32::sqrt(dot(&one, &one) * dot(&other, &other));
            let [one, other] = [one, other].map(|values| Vector::encode(&values).unwrap());
            let found = Vector::decode(&one).unwrap().similarity(Vector::decode(&other).unwrap());
            assert!((found.unwrap() - exact).abs() < 0.01, "{dimensions}: {found:?}, {exact}");
        }
    }

    #[test]
    fn the_mean_weights_directions_whatever_their_lengths() {
        let [one, other] = [[9.0, 0.0], [0.0, 0.5]].map(|values| Vector::encode(&values).unwrap());
        let (first, second) = (Vector::decode(&one).unwrap(), Vector::decode(&other).unwrap());
        assert_eq!(Vector::mean([(first, 3.0), (second, 1.0)]), Vector::encode(&[3.0, 1.0]));
        assert_eq!(Vector::mean([(first, 7.0)]).as_ref(), Some(&one));
        assert_eq!(Vector::mean([]), None);
    }

    #[test]
    fn vectors_without_a_direction_are_rejected() {
        for values in [&[][..], &[0.0], &[1.0, f32::NAN], &[f32::INFINITY], &vec![1.0; 4_097][..]] {
            assert_eq!(Vector::encode(values), None);
        }
        assert_eq!(Vector::encode(&[0.0, -2.0]).unwrap(), b"\x3c\x01\x02\x04\0\x81");
    }
}
