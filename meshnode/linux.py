"""System calls that Python has only where it was built against a recent C library, as conda's and other portable ones are not.

Source: pidfd_open(2), pidfd_send_signal(2), memfd_create(2). From 424 on, calls have one number on all usual processors.
"""

from __future__ import annotations

import ctypes
import errno
import os
from typing import Final

NOT_GIVEN: Final = frozenset({errno.ENOSYS, errno.EPERM})
"""What a kernel that lacks a call answers, and a sandbox that does not know it."""
_PIDFD_SEND_SIGNAL: Final = 424
_PIDFD_OPEN: Final = 434
_MFD_CLOEXEC: Final = 1
_LIBC: Final = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """A descriptor that names a process, and is readable when that has ended. Raises OSError; OverflowError: no pid is so large."""
    if ctypes.c_int(pid).value != pid:
        raise OverflowError("not a pid")
    descriptor: int = _LIBC.syscall(*map(ctypes.c_long, (_PIDFD_OPEN, pid, 0)))
    if descriptor < 0 and (number := ctypes.get_errno()) in NOT_GIVEN:
        raise OSError(number, "pidfd_open is refused: it takes Linux 5.3 or newer, and a sandbox that allows it")
    return _checked(descriptor)


def pidfd_send_signal(descriptor: int, number: int) -> None:
    """Signal the process that a descriptor names. Raises OSError."""
    _checked(_LIBC.syscall(*map(ctypes.c_long, (_PIDFD_SEND_SIGNAL, descriptor, number, 0, 0))))


def memfd_create(name: str) -> int:
    """The descriptor of a new file in memory, which no child inherits. Raises OSError."""
    return _checked(_LIBC.memfd_create(name.encode(), _MFD_CLOEXEC))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
