"""The built-in log formats, as RE2 patterns whose named groups become fields.

A change to a pattern changes the rows of registered files, so it needs a new version of
:data:`tailer.sources.files.formats.RULES`.
"""

from typing import Final

MONTH: Final = "(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)"
_CLOCK: Final = r"\d\d:\d\d:\d\d(?:[.,]\d+)?"
_ISO: Final = rf"\d{{4}}-\d\d-\d\dT{_CLOCK}(?:Z|[+-]\d\d:?\d\d)"
_QUOTED: Final = r'(?:[^"\\]|\\.)*'
_MESSAGE: Final = "(?: (?P<message>.*))?$"

_CLIENT: Final = (
    r"(?P<client>[^ ]+) (?P<ident>[^ ]+) (?P<user>[^ ]+) "
    rf"\[(?P<timestamp>\d\d/{MONTH}/\d{{4}}[: ]{_CLOCK}(?: [+-]\d{{4}})?)\] "
)
_EXCHANGE: Final = (
    r'"(?:(?P<method>[A-Z]+) (?P<path>[^ ?]+)(?:\?(?P<query>[^ ]*))? (?P<protocol>HTTP/[\d.]+)'
    rf'|(?P<request>{_QUOTED}))" (?P<status>\d+|-) (?P<bytes>\d+|-)'
    rf'(?: "(?P<referer>{_QUOTED})" "(?P<user_agent>{_QUOTED})")?(?: (?P<extra>.*))?$'
)
_ACCESS: Final = (f"^{_CLIENT}{_EXCHANGE}", f"^(?P<host>[^ ]*[^ ,]) {_CLIENT}{_EXCHANGE}")

_PRIORITY: Final = r"<(?P<priority>\d\d?|1[0-8]\d|19[01])>"
_YEARLESS: Final = rf"{MONTH} [ \d]?\d {_CLOCK}"
_HOST: Final = r"(?P<host>[\w.:-]*\w)"
_TAG: Final = r"(?P<app>[^ :\[]+)(?:\[(?P<pid>[^ \]]+)\])?:"
_SYSLOG: Final = (
    rf"^(?:{_PRIORITY})?(?P<timestamp>{_YEARLESS}|{_ISO}) {_HOST} {_TAG}{_MESSAGE}",
    rf"^{_PRIORITY}1 (?P<timestamp>{_ISO}|-) (?P<host>[^ ]+) (?P<app>[^ ]+) (?P<pid>[^ ]+) "
    rf'(?P<msgid>[^ ]+) (?P<structured_data>-|(?:\[(?:[^"\]]|"{_QUOTED}")*\])+)'
    r"(?: \x{feff}?(?P<message>.*))?$",
    rf"^(?:{_PRIORITY})?(?P<timestamp>{_YEARLESS}) (?:{_TAG}|{_HOST}){_MESSAGE}",
)

CONTAINER_PREFIX: Final = rf"^(?P<timestamp>{_ISO}) (?P<stream>stdout|stderr) [FP]"

_DATE: Final = rf"(?:\d{{4}}[-/]\d\d[-/]\d\d[T ]|\d\d[-/]{MONTH}[-/]\d{{4}} )"
_TIME: Final = rf"\[?(?P<timestamp>{_DATE}?{_CLOCK}(?:Z| UTC| ?[+-]\d\d:?\d\d)?)\]?"
_NAMES: Final = "TRACE|DEBUG|FINE|FINER|FINEST|INFO|NOTICE|WARNING|WARN|ERROR|SEVERE|CRITICAL|FATAL"
_LEVEL: Final = rf"\[? *(?P<level>{_NAMES})(?: *\])?"
_GAP: Final = "(?: +[-|:] +|: *| +)"
_THREAD: Final = r"\[ *(?:(?P<pid>\d+)|(?P<thread>[^\]]+))\]"
_LOGGER: Final = r"(?P<logger>[\w.$-]+)"
# Where a logger is optional, a plain word is more likely the beginning of the message.
_DOTTED: Final = r"(?P<logger>[A-Za-z_]\w*(?:\.[\w$]+)+|root|__main__)"
_REST: Final = f"(?:{_GAP}(?P<message>.*))?$"
_APPLICATION: Final = (
    # Spring Boot.
    rf"^{_TIME} {_LEVEL} (?P<pid>\d+) --- (?:\[(?P<app>[^\]]+)\] )?\[ *(?P<thread>[^\]]+)\] "
    rf"(?P<logger>[^ ]+) +:{_MESSAGE}",
    # Logback, Log4j and Gunicorn.
    rf"^{_TIME} {_THREAD} {_LEVEL}(?: +{_LOGGER} +--?)?{_REST}",
    rf"^{_TIME}{_GAP}{_LEVEL}(?: +{_THREAD})?{_GAP}{_DOTTED}(?::| +[-|:]){_MESSAGE}",
    rf"^{_TIME}{_GAP}{_LEVEL}{_REST}",
    rf"^{_TIME} +[-|] {_LOGGER} +[-|] {_LEVEL}{_REST}",
    rf"^{_TIME} +{_DOTTED} {_LEVEL}{_REST}",
    # The error log of nginx.
    rf"^{_TIME} \[(?P<level>(?i:{_NAMES})|crit|alert|emerg)\]{_REST}",
    rf"^{_LEVEL} +(?:{_THREAD} )?{_TIME}{_REST}",
    # Python's basicConfig.
    rf"^(?P<level>{_NAMES}):{_LOGGER}:(?P<message>.*)$",
)
TIMED_LINE: Final = f"^{_TIME}(?: +[-|] +|:? +)(?P<message>.*)$"
"""An application's line without a level. It also matches lines of other formats, and table rows."""

LOGFMT_PAIR: Final = rf'([\pL_@][^\s="]*)=("{_QUOTED}"|[^\s"]\S*|)(?:[ \t]+|$)'
LOGFMT_LINE: Final = f"^(?:{LOGFMT_PAIR})+$"
JSON_LINE: Final = r'^\{\s*".*\}$'

PATTERNS: Final = {
    "access": _ACCESS,
    "cri": (CONTAINER_PREFIX + _MESSAGE,),
    "application": (*_APPLICATION, TIMED_LINE),
    "syslog": _SYSLOG,
}
"""The patterns of each format. The first pattern that matches a line is used."""
EVIDENCE: Final = PATTERNS | {
    "application": _APPLICATION,
    "logfmt": (f"^(?:{LOGFMT_PAIR}){{2,}}$",),
}
"""The patterns by which each format is detected. If two formats are tied, the first one wins."""
NUMBERS: Final = frozenset({"status", "bytes", "pid"})
