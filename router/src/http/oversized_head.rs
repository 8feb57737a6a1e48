//! Explains why a request's head was too large. hyper refuses such a head before there is a
//! request, with an empty response that it offers no way to change. So the connection replaces it.

/// hyper's status lines, with their explanations. `http::Uri` cannot hold a longer URL.
const EXPLANATIONS: [(&str, &str); 2] = [
    ("HTTP/1.1 414 URI Too Long", "the URL exceeds 65,534 bytes; send long texts as a POST body"),
    (
        "HTTP/1.1 431 Request Header Fields Too Large",
        "the request line and headers exceed 128 KiB or 100 headers",
    ),
];

/// The replacement for bytes that hyper writes instead of accepting a head, if there is one.
pub fn explain(written: &[u8]) -> Option<String> {
    let (status, text) = EXPLANATIONS.iter().find(|it| written.starts_with(it.0.as_bytes()))?;
    let length = text.len();
    Some(format!(
        "{status}\r\ncontent-type: text/plain; charset=utf-8\r\ncache-control: no-store\r\n\
         connection: close\r\ncontent-length: {length}\r\n\r\n{text}"
    ))
}
