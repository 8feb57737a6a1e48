//! Divides files into the batches that one request carries.

use ranch_api::batch::BATCH_BYTES;

/// Maximum files in one request.
const BATCH_FILES: usize = 1_000;

/// Splits items into groups that fit into one request.
pub fn batches<T>(mut items: &[T], size: impl Fn(&T) -> u64) -> Vec<&[T]> {
    std::iter::from_fn(|| take_batches(&mut items, 1, &size)).collect()
}

/// Removes the items of the first `count` batches; `None` if there are none.
pub fn take_batches<'a, T>(
    items: &mut &'a [T],
    count: usize,
    size: impl Fn(&T) -> u64,
) -> Option<&'a [T]> {
    let mut end = 0;
    for _ in 0..count {
        let mut bytes = 0;
        let fitting = items[end..].iter().take(BATCH_FILES).take_while(|item| {
            bytes += size(item);
            bytes <= BATCH_BYTES as u64
        });
        end = items.len().min(end + fitting.count().max(1));
    }
    items.split_off(..end).filter(|taken| !taken.is_empty())
}
