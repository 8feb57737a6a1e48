"""Paths and coordinates, the addresses of scrolls.

The rules are those of the server (`proto/src/coordinate` in Ranch's repository). Both are tested
with the same examples, in `clients/vectors.json`.
"""

from __future__ import annotations

import re
import unicodedata
from urllib.parse import quote

_COMPONENT_MAX = 2**32 - 1
_ARM_COMPONENTS_MAX = 16
_WORDS_MAX = 32
WORD_BYTES_MAX = 255
PATH_BYTES_MAX = 1024
_ARM_LEN = 3

_ARM_SEPARATOR = re.compile("[/;]")
_ESCAPE = re.compile("%(2F|3B|2E|2A|20)", re.IGNORECASE)
_NAME = re.compile("[A-Za-z0-9_][A-Za-z0-9_-]{0,63}")
_DIGITS = re.compile("[0-9]+")
_BLANKS = " \t\n\f\r"
# Unicode's property White_Space. `str.isspace` also includes U+001C to U+001F.
_WHITE_SPACE = frozenset(
    "\t\n\v\f\r \x85\xa0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a"
    "\u2028\u2029\u202f\u205f\u3000"
)
_ROOT = ["1", "1"]
_END = ["1", "1", "1"]
_MARK = "./"
_DATE = re.compile("/?[0-9]{4,}(/[0-9]+)+")
# A first word with which no pattern of coordinates begins.
_PLAIN = re.compile("[A-Za-z_][^./;%]*(/|$)")


def encode(path: str) -> str:
    """Encode a path, coordinate or pattern for a URL.

    Refuses `.` and `..`, because URLs lose them on their way: the request would go to another
    endpoint.
    """
    # The slash of a mark is encoded, because URLs would lose the mark.
    mark = next((mark for mark in (_MARK, "/") if path.startswith(mark)), "")
    words = path.removeprefix(mark).split("/")
    if mark == "/" and literal(path[1:]) == path[1:]:
        mark = ""
    if words == [""]:
        raise ValueError(f"malformed path {path!r}: it is empty")
    for word in words:
        if word in (".", ".."):
            raise ValueError(f"malformed path {path!r}: {word!r} stands for a folder, not a name")
    return quote(mark, safe="") + "/".join(quote(word, safe="!'()*") for word in words)


def literal(name: str) -> str:
    """Return the address or pattern that means exactly this path or folder.

    Use it for names that come from users or files: `a*`, `1.2` and `5` get the prefix `./`.
    """
    return name if _PLAIN.match(name) and "*" not in name and ";" not in name else _MARK + name


def canonical(path: str) -> str:
    """Return the spelling in which the server names a scroll.

    Two texts refer to the same scroll if, and only if, their canonical forms are equal:
    `01.1.1;1.1.1;1.1.1` and `1.1.1/1.1.1/1.1.1` do, `issue/7` and `issue/07` do not.

    Raises `ValueError` for a text that is no address.
    """
    if path.startswith(_MARK):
        text = unicodedata.normalize("NFC", path.removeprefix(_MARK))
        _check(path, text)
        named, is_coordinate = _named(text) or (text, False)
        is_plain = named == text and not is_coordinate and not _is_malformed(_unescape(text))
        return text if is_plain else _MARK + text
    numbers = _numeric(_unescape(path))
    if numbers:
        return numbers
    if _is_malformed(_unescape(path)):
        raise _error(path)
    text = unicodedata.normalize("NFC", path.removeprefix("/"))
    found = _named(text)
    if found is None:
        _check(path, text)
        return text
    return found[0]


def _unescape(text: str) -> str:
    return _ESCAPE.sub(lambda code: chr(int(code[1], 16)), text)


def _is_malformed(text: str) -> bool:
    """Whether a text is blank, or was probably meant as a numeric coordinate."""
    is_blank = all(_strip(word) in ("", ".", "..") for word in text.split("/"))
    return is_blank or (_looks_numeric(text) and not _DATE.fullmatch(text))


def _error(path: str, fault: str = "") -> ValueError:
    return ValueError(
        f"malformed coordinate {path[:80]!r}: {fault}expected nine numbers like 1.1.1/1.1.1/1.1.1, "
        "a named form like agent.1.1/notes.x.1/1.1.1, or a path like notes/todo"
    )


def _strip(word: str) -> str:
    start, end = 0, len(word)
    while start < end and word[start] in _WHITE_SPACE:
        start += 1
    while start < end and word[end - 1] in _WHITE_SPACE:
        end -= 1
    return word[start:end]


def _component(text: str) -> str | None:
    """Normalize a number or a name."""
    word = text.strip(_BLANKS)
    if _DIGITS.fullmatch(word):
        number = int(word) if len(word.lstrip("0")) <= len(str(_COMPONENT_MAX)) else 0
        return str(number) if 1 <= number <= _COMPONENT_MAX else None
    return word if _NAME.fullmatch(word) else None


def _arm(text: str) -> list[str] | None:
    parts = [_component(part) for part in text.split(".")]
    known = [part for part in parts if part is not None]
    return known if len(known) == len(parts) <= _ARM_COMPONENTS_MAX else None


def _numeric(text: str) -> str | None:
    arms = [_arm(arm) for arm in _ARM_SEPARATOR.split(text)]
    known = [arm for arm in arms if arm and len(arm) == _ARM_LEN and all(map(str.isdigit, arm))]
    if len(known) != len(arms) or len(arms) != _ARM_LEN:
        return None
    return "/".join(".".join(arm) for arm in known)


def _named(text: str) -> tuple[str, bool] | None:
    """Return how named arms are printed, and whether they are a coordinate and not a path.

    Returns `None` if the text is a path of its own.
    """
    unescaped = _unescape(text)
    parts = _ARM_SEPARATOR.split(unescaped)
    if "." in unescaped:
        arms = [arm for arm in map(_arm, parts) if arm]
        if len(arms) != len(parts) or len(parts) != _ARM_LEN:
            return None
    else:
        words = [word for word in map(_component, parts) if word]
        if len(words) != len(parts) or not 1 < len(words) <= _ARM_COMPONENTS_MAX:
            return None
        if words[0].isdigit():
            return None
        arms = [_ROOT, words, _END]
    if all(component.isdigit() for arm in arms for component in arm):
        return None
    arms = [arms[0], *(arm + ["1"] * (_ARM_LEN - len(arm)) for arm in arms[1:])]
    in_arms = "/".join(".".join(arm) for arm in arms)
    if len(arms[0]) == _ARM_LEN:
        is_coordinate = len(arms[2]) == _ARM_LEN and all(map(str.isdigit, arms[2]))
        is_short = is_coordinate and parts[2].rstrip(_BLANKS) == ".".join(arms[2])
        return (in_arms, is_coordinate) if is_short or "/".join(parts) == in_arms else None
    printed = in_arms
    if arms[0] == _ROOT and arms[2] == _END and not arms[1][0].isdigit():
        words = arms[1]
        printed = "/".join(words[:2] if len(words) == _ARM_LEN and words[2] == "1" else words)
    return (printed, False) if text in (printed, in_arms) else None


def _looks_numeric(text: str) -> bool:
    """Whether a text is meant as numbers. A dash after a number makes it a name."""
    has_number = follows_number = False
    for character in text:
        is_number = unicodedata.category(character).startswith("N")
        is_sign = character == "-" and not follows_number
        if not (is_number or is_sign or character in "./;,\\+*" or character in _WHITE_SPACE):
            return False
        has_number |= is_number
        follows_number = is_number
    return has_number


def _check(path: str, text: str) -> None:
    if len(text.encode()) > PATH_BYTES_MAX:
        raise _error(path, f"it is longer than {PATH_BYTES_MAX} bytes; ")
    words = text.split("/")
    if len(words) > _WORDS_MAX:
        raise _error(path, f"it has more than {_WORDS_MAX} words; ")
    for number, word in enumerate(words, 1):
        if not word:
            raise _error(path, f"word {number} is empty; ")
        if word in (".", ".."):
            raise _error(path, f"the word {word!r} stands for a folder, not for a name; ")
        if any(unicodedata.category(character) == "Cc" for character in word):
            raise _error(path, f"the word {word[:80]!r} contains a control character; ")
        if len(word.encode()) > WORD_BYTES_MAX:
            raise _error(path, f"the word {word[:80]!r} is longer than {WORD_BYTES_MAX} bytes; ")
