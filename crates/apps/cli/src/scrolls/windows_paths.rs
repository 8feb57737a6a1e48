//! Catches paths of Windows in arguments that name new scrolls.
//!
//! A scroll's path may contain `\` and `:`, but no file on Windows can have such a name. The shell
//! has usually completed or rewritten the argument. A path that begins with `./` is taken as it is.

use ranch_proto::Coordinate;
use ranch_proto::coordinate::PATH_MARK;

/// Parses the address of a scroll that a command may create.
pub fn parse_new_scroll(text: &str) -> Result<Coordinate, String> {
    super::address::parse_scroll(&parse_target(text)?)
}

/// Checks a path or folder at which a command may create scrolls.
pub fn parse_target(text: &str) -> Result<String, String> {
    if !cfg!(windows) || text.starts_with(PATH_MARK) {
        Ok(text.to_owned())
    } else if text.get(1..).is_some_and(|rest| rest.starts_with(":/")) {
        Err("this is a path on this machine, not in the ranch. Git Bash rewrites arguments that \
             begin with /, unless MSYS_NO_PATHCONV is 1"
            .to_owned())
    } else if text.contains('\\') {
        Err("folders in the ranch are separated by /, also on Windows".to_owned())
    } else {
        Ok(text.to_owned())
    }
}
