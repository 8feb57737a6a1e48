//! Parses arguments that name one scroll.

use ranch_proto::Coordinate;
use ranch_terminal::text;

/// As [`Coordinate::parse`], but answers a folder with the commands that accept one.
pub fn parse_scroll(text: &str) -> Result<Coordinate, String> {
    Coordinate::parse(text).map_err(|error| {
        if text.strip_suffix('/').is_none_or(|folder| Coordinate::of_path(folder).is_err()) {
            return error.to_string();
        }
        let folder = text::quoted(text);
        format!(
            "this is a folder, but the command takes one scroll. `ranch list {folder}` shows its \
             scrolls, and `ranch diff {folder} --at 1d` its recent changes"
        )
    })
}
