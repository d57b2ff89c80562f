"""The built-in log formats, as RE2 patterns whose named groups become fields."""

from typing import Final

from alder_common.sql.time_names import MONTH
from tailer.decode.time_grammar import CLOCK

_ISO: Final = rf"\d{{4}}-\d\d-\d\dT{CLOCK}(?:Z|[+-]\d\d:?\d\d)"
QUOTED: Final = r'(?:[^"\\]|\\.)*'
_MESSAGE: Final = "(?: (?P<message>.*))?$"

_VISIT_TIME: Final = rf"\[(?P<timestamp>\d\d/{MONTH}/\d{{4}}[: ]{CLOCK}(?: [+-]\d{{4}})?)\] "
_CLIENT: Final = f"(?P<client>[^ ]+) (?P<ident>[^ ]+) (?P<user>[^ ]+) {_VISIT_TIME}"
_EXCHANGE: Final = (
    r'"(?:(?P<method>[A-Z]+) (?P<path>[^ ?]+)(?:\?(?P<query>[^ ]*))? (?P<protocol>HTTP/[\d.]+)'
    rf'|(?P<request>{QUOTED}))" (?P<status>\d+|-) (?P<bytes>\d+|-)'
    rf'(?: "(?P<referer>{QUOTED})" "(?P<user_agent>{QUOTED})")?(?: (?P<extra>.*))?$'
)
ACCESS: Final = (f"^{_CLIENT}{_EXCHANGE}", f"^(?P<host>[^ ]*[^ ,]) {_CLIENT}{_EXCHANGE}")

UNUSUAL_ACCESS: Final = (
    r"^(?P<client>[^ ,]+)(?:, ?(?P<proxies>[^ ,]+(?:, ?[^ ,]+)*))? (?P<ident>-) (?P<user>[^\[]+) "
    f"{_VISIT_TIME}{_EXCHANGE}"
)
"""With the addresses of X-Forwarded-For, or with spaces in the user's name."""

_PRIORITY: Final = r"<(?P<priority>\d\d?|1[0-8]\d|19[01])>"
_YEARLESS: Final = rf"{MONTH} [ \d]?\d {CLOCK}"
_HOST: Final = r"(?P<host>[\w.:-]*\w)"
_TAG: Final = r"(?P<app>[^ :\[]+)(?:\[(?P<pid>[^ \]]+)\])?:"
SYSLOG: Final = (
    rf"^(?:{_PRIORITY})?(?P<timestamp>{_YEARLESS}|{_ISO}) {_HOST} {_TAG}{_MESSAGE}",
    rf"^{_PRIORITY}1 (?P<timestamp>{_ISO}|-) (?P<host>[^ ]+) (?P<app>[^ ]+) (?P<pid>[^ ]+) "
    rf'(?P<msgid>[^ ]+) (?P<structured_data>-|(?:\[(?:[^"\]]|"{QUOTED}")*\])+)'
    r"(?: \x{feff}?(?P<message>.*))?$",
    rf"^(?:{_PRIORITY})?(?P<timestamp>{_YEARLESS}) (?:{_TAG}|{_HOST}){_MESSAGE}",
)

SYSLOG_WITH_YEAR: Final = (
    rf"^(?:{_PRIORITY})?(?P<timestamp>{_YEARLESS} 20\d\d) {_HOST}(?: {_TAG})?{_MESSAGE}"
)
UNTAGGED_SYSLOG: Final = rf"^(?:{_PRIORITY})?(?P<timestamp>{_ISO}) {_HOST}{_MESSAGE}"
CERTAIN_SYSLOG: Final = (
    rf"^(?:{_PRIORITY}(?:1 (?:{_ISO}|-)(?: [^ ]+){{4}} [-\[]|(?:{_YEARLESS}|{_ISO}) )"
    rf"|(?:{_YEARLESS}(?: 20\d\d)? {_HOST} {_TAG}|{_ISO} {_HOST} [^ :\[]+\[\d+\]:)(?: |$))"
)
"""The lines of syslog that no application's line resembles."""

CRI_PREFIX: Final = rf"^(?P<timestamp>{_ISO}) (?P<stream>stdout|stderr) [FP]"
CRI: Final = CRI_PREFIX + _MESSAGE

LEVEL_NAMES: Final = (
    "TRACE|DEBUG|FINE|FINER|FINEST|INFO|NOTICE|WARNING|WARN|ERROR|SEVERE|CRITICAL|FATAL"
)
_LEVEL: Final = rf"\[? *(?P<level>{LEVEL_NAMES})(?: *\])?"
_GAP: Final = "(?: +[-|:] +|: *| +)"
_THREAD: Final = r"\[ *(?:(?P<pid>\d+)|(?P<thread>[^\]]+))\]"
_LOGGER: Final = r"(?P<logger>[\w.$-]+)"
# Where a logger is optional, a plain word is more likely the beginning of the message.
DOTTED_LOGGER: Final = r"(?P<logger>[A-Za-z_]\w*(?:\.[\w$]+)+|root|__main__)"
_TIME: Final = r"\[?\n\]?"
_REST: Final = f"(?:{_GAP}|$)"
LIBRARY_LAYOUTS: Final = (
    # Spring Boot.
    rf"^{_TIME} {_LEVEL} (?P<pid>\d+) --- (?:\[(?P<app>[^\]]+)\] )?\[ *(?P<thread>[^\]]+)\] "
    rf"(?P<logger>[^ ]+) +:(?: |$)",
    # Logback, Log4j and Gunicorn.
    rf"^{_TIME} {_THREAD} {_LEVEL}(?: +{_LOGGER} +--?)?{_REST}",
    rf"^{_TIME}{_GAP}{_LEVEL}(?: +{_THREAD})?{_GAP}{DOTTED_LOGGER}(?::| +[-|:])(?: |$)",
    rf"^{_TIME}{_GAP}{_LEVEL}{_REST}",
    rf"^{_TIME} +[-|] {_LOGGER} +[-|] {_LEVEL}{_REST}",
    rf"^{_TIME} +{DOTTED_LOGGER} {_LEVEL}{_REST}",
    # The error log of nginx.
    rf"^{_TIME} \[(?P<level>(?i:{LEVEL_NAMES})|crit|alert|emerg)\]{_REST}",
    rf"^{_LEVEL} +(?:{_THREAD} )?{_TIME}{_REST}",
    # Python's basicConfig.
    rf"^(?P<level>{LEVEL_NAMES}):{_LOGGER}:",
)
"""The usual headers of logging libraries, in a line whose time was replaced by a line feed."""
_LETTER: Final = r"[^\x00-\x3f\x5b-\x5e\x60\x7b-\x7f]"
"""A letter, _, @ or any other than an ASCII character. RE2 is slow to compile Unicode's letters."""
LOGFMT_PAIR: Final = rf'((?:{_LETTER}|\d)[^\s="]*)=("{QUOTED}"|[^\s"]\S*|)(?:[ \t]+|$)'
LOGFMT_FLAG: Final = r"([A-Za-z_][\w.-]*)(?:[ \t]+|$)"
JSON_LINE: Final = r'^\{\s*".*\}$'
NUMBERS: Final = frozenset({"status", "bytes", "pid"})
