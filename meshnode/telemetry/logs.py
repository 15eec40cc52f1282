"""Writes what happens as JSON lines: one line an event, a constant name, values in fields.

    {"time":"2026-01-02T03:04:05.678Z","level":"info","logger":"meshnode.engine","event":"round_published",
     "node":"n1","repository":"...","round":"...","votes":2}

Rule: levels mean who must act (error: a human), tokens and passwords never reach a line, and where a request is
known its id, node, repository and round are on every line of it (context variables, `bound`). Logging is set up in
one place, `configure_logging`; everyone else takes `logger(name)`, or the standard library's loggers with `extra`,
and a field given with an event wins over what is bound.
"""

from __future__ import annotations

import logging
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from contextvars import ContextVar, Token
from datetime import UTC, datetime
from functools import lru_cache
from math import isfinite
from pathlib import Path
from typing import IO, Any, Final

from meshnode.base.quick_json import format_ascii_json
from meshnode.telemetry.log_writer import LogWriter
from meshnode.telemetry.redaction import is_harmless, redact

ROOT: Final = "meshnode"

FIELD_CHARACTERS_MAX: Final = 2_000
"""A stranger's value must not fill the disk."""

LEVELS: Final = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warning": logging.WARNING,
    "error": logging.ERROR,
}

_LEVEL_NAMES: Final = {level: name for name, level in LEVELS.items()}

CONTEXT: Final[dict[str, ContextVar[str]]] = {
    name: ContextVar(f"meshnode_{name}", default="") for name in ("request_id", "node", "repository", "round")
}

_SIMPLE: Final = frozenset({str, int, bool, type(None)})
_FIXED: Final = frozenset({"time", "level", "logger", "event", "traceback"})
"""What a field cannot pass for; it gets an underscore."""

_STANDARD: Final = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName", "fields"}


class _Event(logging.LogRecord):
    """A record of an `EventLogger`: all that it has to say is in one place."""

    fields: Mapping[str, object]


class EventLogger:
    """A logger whose calls take an event's name and its fields."""

    def __init__(self, target: logging.Logger) -> None:
        self._target = target

    @property
    def is_debugging(self) -> bool:
        """Whether `debug` writes anything."""
        return self._target.isEnabledFor(logging.DEBUG)

    def debug(self, event: str, /, **fields: object) -> None:
        """For whoever looks for a defect."""
        self._log(logging.DEBUG, event, fields)

    def info(self, event: str, /, **fields: object) -> None:
        """Something happened as it should."""
        self._log(logging.INFO, event, fields)

    def warning(self, event: str, /, **fields: object) -> None:
        """Something went wrong and the program deals with it."""
        self._log(logging.WARNING, event, fields)

    def error(self, event: str, /, **fields: object) -> None:
        """A human must look."""
        self._log(logging.ERROR, event, fields)

    def exception(self, event: str, error: BaseException, /, **fields: object) -> None:
        """A human must look: an error nobody expected, with its traceback."""
        self._log(logging.ERROR, event, fields, error)

    def _log(self, level: int, event: str, fields: Mapping[str, object], error: BaseException | None = None) -> None:
        target = self._target
        if not target.isEnabledFor(level):
            return
        only = _SINK.handler
        if error is None and only is not None and only.is_alone_for(target):
            only.write(_format, time.time(), _LEVEL_NAMES[level], target.name, event, fields)
            return
        # Not `Logger.log`: it searches the stack for a file and a line, which no line of ours shows.
        raised = None if error is None else (type(error), error, error.__traceback__)
        record = _Event(target.name, level, "", 0, event, None, raised)
        record.fields = fields
        target.handle(record)


def logger(name: str) -> EventLogger:
    """The logger of a module: `logger(__name__)`."""
    return EventLogger(logging.getLogger(name))


class bound:  # noqa: N801 - used as a function is; a generator would cost each request twice as much
    """Put `request_id`, `node`, `repository` or `round` on every line logged inside, tasks begun there included."""

    def __init__(self, **names: str) -> None:
        self._names = names
        self._tokens: list[Token[str]] = []

    def __enter__(self) -> None:
        for name, value in self._names.items():
            self._tokens.append(CONTEXT[name].set(value))

    def __exit__(self, *_: object) -> None:
        for token in self._tokens:
            token.var.reset(token)


def bind(**names: str) -> None:
    """As `bound`, for the rest of this task (a node's id, at start)."""
    for name, value in names.items():
        CONTEXT[name].set(value)


def common_request_id(request_ids: Iterable[str]) -> str:
    """The id of work that is done for all of these requests at once: theirs where they are one, else ""."""
    distinct = set(request_ids)
    return distinct.pop() if len(distinct) == 1 else ""


class JsonFormatter(logging.Formatter):
    """Makes a line of a record; never raises, whatever the fields are."""

    def format(self, record: logging.LogRecord) -> str:
        """The record as one line of JSON, secrets taken out."""
        trace = self.formatException(record.exc_info) if record.exc_info and record.exc_info[0] is not None else ""
        return _format(
            record.created, record.levelname.lower(), record.name, _event(record), _fields_of(record), trace=trace
        )


def _format(time_s: float, level: str, source: str, event: str, fields: Mapping[str, Any], *, trace: str = "") -> str:
    """A line as it comes where one look at all of it finds nothing to take out."""
    if not _FIXED.isdisjoint(fields):
        fields = {f"{name}_" if name in _FIXED else name: value for name, value in fields.items()}
    line: dict[str, Any] = {
        "time": f"{_second(int(time_s))}.{int(time_s % 1 * 1_000):03}Z",
        "level": level,
        "logger": source,
        "event": event,
        **{name: value for name, variable in CONTEXT.items() if (value := variable.get())},
        **fields,
    }
    for name in [name for name, value in fields.items() if type(value) not in _SIMPLE]:
        line[name] = _plain(name, fields[name])
    if trace:
        line["traceback"] = redact(trace)[-8 * FIELD_CHARACTERS_MAX :]
    text = format_ascii_json(line)
    if len(text) <= FIELD_CHARACTERS_MAX and "\\u" not in text and is_harmless(text):
        return text
    texts = {name: _plain(name, value) for name, value in fields.items() if type(value) is str}
    return format_ascii_json({**line, "event": _text(event), **texts})


def _fields_of(record: logging.LogRecord) -> Mapping[str, Any]:
    if type(record) is _Event:
        return record.fields
    extra = {name: value for name, value in vars(record).items() if name not in _STANDARD}
    fields = getattr(record, "fields", None)
    return {**extra, **(fields if isinstance(fields, Mapping) else {})}


class _Handler(logging.Handler):
    """Loses a line that cannot be written (a full disk, a closed stream), and nothing else.

    The library's way, a traceback on standard error for each lost line, would fill what is left of the disk. Lines
    that were lost are counted, and reported as soon as one can be written again.
    """

    def __init__(self, stream: IO[str], bytes_max: int) -> None:
        super().__init__()
        self._out: LogWriter | _InMemory
        try:
            self._out = LogWriter(stream.fileno(), _count_losses, _tell, bytes_max=bytes_max)
        except (OSError, ValueError, AttributeError):  # the last: a process that was started without standard error
            self._out = _InMemory(stream)
        self._is_open = True

    def is_alone_for(self, source: logging.Logger) -> bool:
        """Whether nobody else would see the records of a logger: then none has to be made."""
        while source.parent is not None:
            if source.handlers or source.filters or not source.propagate:
                return False
            source = source.parent
        return source.handlers == [self]

    def emit(self, record: logging.LogRecord) -> None:
        self.write(self.format, record)

    def write(self, make_line: Callable[..., str], *arguments: object) -> None:
        """Make a line and hand it on."""
        assert self.lock is not None
        with self.lock:
            try:
                self._out.put(f"{make_line(*arguments)}\n".encode(errors="backslashreplace"))
            except Exception:  # noqa: BLE001 - whoever logs goes on
                self._out.lose()

    def flush(self) -> None:
        if self._is_open and isinstance(self._out, LogWriter):
            self._out.flush()

    def close(self) -> None:
        if self._is_open and isinstance(self._out, LogWriter):
            self._out.close()
        self._is_open = False
        super().close()


class _InMemory:
    """A stream without a descriptor cannot hang, and is written to at once."""

    def __init__(self, stream: IO[str]) -> None:
        self._stream = stream
        self._unreported = 0

    def put(self, line: bytes) -> None:
        self._stream.write(line.decode())
        if self._unreported:
            self._stream.write(_tell("log_lines_lost", {"lines": self._unreported}).decode())
            self._unreported = 0
        self._stream.flush()

    def lose(self) -> None:
        self._unreported += 1
        _count_losses(1)


def _count_losses(lines: int) -> None:
    _SINK.lost += lines


def _tell(event: str, fields: Mapping[str, object]) -> bytes:
    """The line of what went wrong with the log itself."""
    return _format(time.time(), "error", __name__, event, fields).encode() + b"\n"


class _Sink:
    """Where this process logs to."""

    handler: _Handler | None = None
    lost = 0


_SINK: Final = _Sink()


def lines_lost() -> int:
    """Lines that this process could not write to its log, since it started."""
    return _SINK.lost


def configure_logging(
    level: str, *, file: str = "", stream: IO[str] | None = None, file_bytes_max: int = 0
) -> logging.Handler:
    """Send everything this process logs to `file`, else `stream`, else standard error, as JSON lines.

    Calling it again replaces what it set before. Lines that still wait are written at exit, or by `close_logging`.
    The file is opened for appending and may be rotated by copy-and-truncate; or here, at `file_bytes_max` unless that is 0.
    """
    if file:
        path = Path(file)
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("a", encoding="utf-8") as opened:
            handler = _Handler(opened, file_bytes_max)
    else:
        handler = _Handler(stream or sys.stderr, file_bytes_max)
    handler.setFormatter(JsonFormatter())
    close_logging()
    root = logging.getLogger()
    root.addHandler(handler)
    _SINK.handler = handler
    root.setLevel(max(LEVELS[level], logging.WARNING))  # libraries: only what went wrong
    logging.getLogger(ROOT).setLevel(LEVELS[level])
    logging.captureWarnings(capture=True)
    logging.logThreads = logging.logProcesses = logging.logMultiprocessing = False  # which no line shows
    logging._srcfile = None  # noqa: SLF001 - nor a file and a line; so says the "Logging HOWTO" under "Optimization"
    return handler


def flush_log() -> None:
    """Wait a moment for the lines so far: before something is printed that belongs behind them. Not for the event loop."""
    if _SINK.handler is not None:
        _SINK.handler.flush()


def close_logging() -> None:
    """Take back what `configure_logging` set up."""
    _SINK.handler = None
    root = logging.getLogger()
    for handler in list(root.handlers):
        if isinstance(handler.formatter, JsonFormatter):
            root.removeHandler(handler)
            handler.flush()
            handler.close()
    logging.captureWarnings(capture=False)


@lru_cache(2)
def _second(since_1970_s: int) -> str:
    return f"{datetime.fromtimestamp(since_1970_s, UTC):%Y-%m-%dT%H:%M:%S}"


def _plain(name: str, value: object) -> object:
    if isinstance(value, float):
        return value if isfinite(value) else str(value)
    if value is None or isinstance(value, int) or (type(value) is dict and not value):
        return value
    if type(value) is str:
        return redact(value[:FIELD_CHARACTERS_MAX], name=name)
    if isinstance(value, (list, tuple, set, frozenset)):
        return [_plain(name, item) for item in list(value)[:100]]
    if isinstance(value, Mapping):
        return {_text(key): _plain(str(key), item) for key, item in list(value.items())[:100]}
    return redact(_text(value), name=name)


def _event(record: logging.LogRecord) -> str:
    try:
        return record.msg if type(record.msg) is str and not record.args else _text(record.getMessage())
    except (TypeError, ValueError):  # a library's arguments do not fit its format
        return _text(record.msg)


def _text(value: object) -> str:
    try:
        text = str(value)
    except Exception as error:  # noqa: BLE001 - a broken __str__ must not lose the line
        text = f"<{type(value).__name__}: {type(error).__name__}>"
    return redact(text[:FIELD_CHARACTERS_MAX])
