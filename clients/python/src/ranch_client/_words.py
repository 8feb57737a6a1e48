"""Encodes any text as a word of a path, for the adapters."""

from __future__ import annotations

import hashlib
import unicodedata
from urllib.parse import quote, unquote

from ._paths import WORD_BYTES_MAX

# Words of a path cannot contain these, or would be patterns.
_SPECIAL = "%/*"
# Precedes the hash in a shortened word. In other words, hexadecimal digits follow each `%`.
HASH_MARK = "%~"
# Characters that a shortened word keeps, for people who read paths.
_KEPT_CHARACTERS = 32


def hashed(text: str) -> str:
    """Return a word that stands for a text of any length."""
    return HASH_MARK + hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()


def to_word(text: str) -> str:
    """Encode a label or key, so that each one has a path of its own."""
    word = _escape(text)
    return word if len(word.encode()) <= WORD_BYTES_MAX else word[:_KEPT_CHARACTERS] + hashed(text)


def _escape(text: str) -> str:
    if text in ("", ".", ".."):
        return "%" + (text.replace(".", "%2E") or "00").removeprefix("%")
    # The server stores paths in NFC.
    is_normal = unicodedata.is_normalized("NFC", text)
    return "".join(
        quote(character, safe="", errors="surrogatepass")
        if character in _SPECIAL
        or unicodedata.category(character) in ("Cc", "Cs")
        or (not is_normal and not character.isascii())
        else character
        for character in text
    )


def from_word(word: str) -> str:
    """Decode a word that was not shortened."""
    return "" if word == "%00" else _unescape(word)


def _unescape(word: str) -> str:
    try:
        return unquote(word, errors="surrogatepass")
    except UnicodeDecodeError:
        # Somebody else has named the scroll.
        return unquote(word)
