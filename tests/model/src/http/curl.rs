//! Prints a request as a command for bash. The router is in `RANCH_URL`, and the admin key in
//! `ADMIN`.

use std::fmt;

use super::Request;

/// How the numbers begin with which the generator fills long texts.
const FILLER_START: &str = "1 2 3 4 5 6 7 8 9 10 11 12 ";

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.body.is_empty() {
            write!(f, "printf %s {} | ", word(&self.body))?;
        }
        if self.has_header("content-encoding") {
            f.write_str("gzip | ")?;
        }
        write!(f, "curl -sw '\\n' -X {} \"$RANCH_URL\"'{}'", self.method, self.target)?;
        for (name, value) in &self.headers {
            if *name == "authorization" && self.route.starts_with("admin/") {
                f.write_str(" -H \"authorization: Bearer $ADMIN\"")?;
            } else if *name == "accept-encoding" {
                f.write_str(" --compressed")?;
            } else {
                write!(f, " -H '{name}: {value}'")?;
            }
        }
        if self.body.is_empty() { Ok(()) } else { f.write_str(" --data-binary @-") }
    }
}

/// Quotes a text for the shell, with `seq` in place of the numbers of long texts.
fn word(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes).replace('\'', r"'\''");
    // The only byte of generated files that is not UTF-8.
    let text = text.replace(char::REPLACEMENT_CHARACTER, r"'$'\xff''");
    let (mut word, mut rest) = (String::from("'"), text.as_str());
    while let Some(start) = rest.find(FILLER_START) {
        word.push_str(&rest[..start]);
        rest = &rest[start..];
        let mut count = 0;
        while let Some(after) = rest.strip_prefix(&format!("{} ", count + 1)) {
            (rest, count) = (after, count + 1);
        }
        word.extend([r#"'"$(seq -s ' ' "#, &count.to_string(), r#")"' "#]);
    }
    word + rest + "'"
}
