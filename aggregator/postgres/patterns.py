"""LIKE, SIMILAR TO and regular expressions."""

import re
from dataclasses import replace
from typing import Final

from aggregator.postgres import arrays
from aggregator.postgres.calls import Call, Rules, constant_of, string
from aggregator.values.value import Value
from alder.common_errors import unsupported

RULES: Final = Rules()
_LIKE: Final = {"~~": "like", "!~~": "not_like", "~~*": "ilike", "!~~*": "not_ilike"}
_ESCAPED_PREFIX: Final = re.compile(r"((?:[^\\%_]|\\.)*+)(%?)", re.DOTALL)
_ATOM: Final = re.compile(r"\\.|\[\^?\]?(?:\[:\w+:\]|\\.|[^]])*+\]?|\(\?|.", re.DOTALL)
_IN_SIMILAR: Final = {"%": ".*", "_": ".", ".": r"\.", "^": r"\^", "$": r"\$"}
_CLASSES: Final = {
    "[:upper:]": r"\p{Lu}", "[:lower:]": r"\p{Ll}", "[:alpha:]": r"\pL", "[:alnum:]": r"\pL\d",
    r"\w": r"\pL\d_",
}  # fmt: skip
"""In RE2, these classes have only ASCII characters."""
_IN_RE2: Final = {r"\y": r"\b", r"\Y": r"\B", r"\b": r"\x08", r"\B": r"\\", r"\Z": r"\z"}


@RULES.of("~~ !~~ ~~* !~~*(TEXT, TEXT)")
def _like(call: Call, text: Value, pattern: Value) -> Value:
    """A backslash is the default escape. Each form below is one that an index can serve."""
    written = constant_of(pattern)
    if written is not None and "\\" not in written:
        return call.sql(f"a0 {call.name} a1", text, pattern)
    if written and call.name == "~~" and (found := _ESCAPED_PREFIX.fullmatch(written)):
        plain = string(re.sub(r"(?s)\\(.)", r"\1", found[1]))
        return call.sql("starts_with(a0, a1)" if found[2] else "a0 = a1", text, plain)
    return call.sql(rf"{_LIKE[call.name]}_escape(a0, a1, '\')", text, pattern)


@RULES.of("~~any ~~all(unknown, TEXT, ARRAY)")
def _like_several(call: Call, operator: Value, text: Value, patterns: Value) -> Value:
    if operator.literal not in _LIKE:
        raise unsupported("ANY and ALL work only with comparisons, LIKE and ILIKE")
    like = replace(call, name=operator.literal)
    sign = "NOT a0" if call.name == "~~all" else "a0"
    tests = call.context.mapped(patterns, lambda one: call.sql(sign, _like(like, text, one)))
    return call.sql(sign, arrays.any_true(call, tests))


@RULES.of("similar_to(TEXT, TEXT)")
def _similar(call: Call, text: Value, pattern: Value) -> Value:
    regex = _ATOM.sub(
        lambda one: _IN_SIMILAR.get(one[0], one[0]), call.constant(pattern, "pattern")
    )
    return call.sql("regexp_full_match(a0, a1)", text, _regex(call, string(regex)))


def _regex(call: Call, pattern: Value, flags: Value | None = None) -> Value:
    """The pattern for RE2, with its flags inside. A dot matches a line break, too."""
    letters = "" if flags is None else call.constant(flags, "flags")
    if set(letters) - set("gi" if call.name == "regexp_replace" else "i"):
        raise unsupported(f"the flags {letters[:80]!r} of {call.name} are not supported")
    prefix, written = "(?si)" if "i" in letters else "(?s)", constant_of(pattern)
    if written is None:
        return call.sql(f"'{prefix}' || a0", pattern)
    return string(prefix + _ATOM.sub(_for_re2, written))


def _for_re2(atom: re.Match[str]) -> str:
    text = {r"\w": r"[\w]", r"\W": r"[^\w]"}.get(atom[0], atom[0])
    if not text.startswith("["):
        return _IN_RE2.get(text, text)
    return re.sub(r"\\.|\[:\w+:\]", lambda one: _CLASSES.get(one[0], one[0]), text)


@RULES.of("~ regexp_like(TEXT, TEXT)", "~ regexp_like(TEXT, TEXT, TEXT)")
def _matches(call: Call, text: Value, *pattern: Value) -> Value:
    return call.sql("regexp_matches(a0, a1)", text, _regex(call, *pattern))


@RULES.of("regexp_count(TEXT, TEXT)")
def _count(call: Call, text: Value, pattern: Value) -> Value:
    return call.sql("len(regexp_extract_all(a0, a1))::INTEGER", text, _regex(call, pattern))


def _groups(call: Call, pattern: Value) -> range:
    """The numbers of a pattern's groups, or 0 for the whole match if it has none."""
    count = _ATOM.findall(call.constant(pattern, "pattern")).count("(")
    return range(min(count, 1), count + 1)


@RULES.of("substring regexp_substr(TEXT, unknown|text)")
def _first_match(call: Call, text: Value, pattern: Value) -> Value:
    group = _groups(call, pattern)[0] if call.name == "substring" else 0
    return call.sql(f"regexp_extract_all(a0, a1, {group})[1]", text, _regex(call, pattern))


@RULES.of("regexp_match(TEXT, TEXT)", "regexp_match(TEXT, TEXT, TEXT)")
def _first_groups(call: Call, text: Value, *pattern: Value) -> Value:
    groups = ", ".join(f"regexp_extract_all(a0, a1, {n})[1]" for n in _groups(call, pattern[0]))
    template = f"CASE WHEN regexp_matches(a0, a1) THEN [{groups}] END"
    return call.sql(template, text, _regex(call, *pattern))


@RULES.of("regexp_matches(any, ...)")
def _all_groups(call: Call, *_: Value) -> Value:
    raise unsupported("regexp_matches is not supported; use regexp_match, or the operator ~")


@RULES.of("regexp_replace(TEXT, TEXT, TEXT)", "regexp_replace(TEXT, TEXT, TEXT, TEXT)")
def _replaced(call: Call, text: Value, pattern: Value, new: Value, *flags: Value) -> Value:
    def escape(found: re.Match[str]) -> str:
        if found[1] in set("123456789"):
            return found[0] if int(found[1]) in _groups(call, pattern) else ""
        return {"&": r"\0", "\\": found[0]}.get(found[1], "\\" + found[0])

    if (written := constant_of(new)) is not None:
        new = string(re.sub(r"\\(.?)", escape, written))
    options = "g" * any("g" in call.constant(one, "flags") for one in flags)
    regex = _regex(call, pattern, *flags)
    return call.sql(f"regexp_replace(a0, a1, a2, '{options}')", text, regex, new)


@RULES.of("regexp_split_to_array regexp_split_to_table(TEXT, TEXT)")
def _split(call: Call, text: Value, pattern: Value) -> Value:
    return call.sql("string_split_regex(a0, a1)", text, _regex(call, pattern))
