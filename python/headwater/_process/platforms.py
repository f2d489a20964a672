"""Everything that differs between Linux, macOS and Windows. No other module of the package names a system."""

from __future__ import annotations

import contextlib
import errno
import io
import os
import re
import signal
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Protocol

from headwater._headwater import is_held_code, is_linux

if TYPE_CHECKING:
    import asyncio
    from subprocess import Popen

IS_LINUX = is_linux()
"""Whether the features that only Linux has are used."""
IS_WINDOWS = sys.platform == "win32"
CAN_EXCHANGE_PATHS = not IS_WINDOWS
END_OF_INPUT = "Ctrl-Z" if IS_WINDOWS else "Ctrl-D"
"""The keys that end the input of a terminal."""

_PATH_TYPES = (str, bytes, os.PathLike)
_LITTER = re.compile(r"\..*|~\$.*|.*~|#.*#|thumbs\.db|desktop\.ini|icon\r|@eadir|lost\+found", re.IGNORECASE)


class _Readable(Protocol):
    def fileno(self) -> int: ...
    def close(self) -> None: ...


def is_held(error: OSError) -> bool:
    """Returns whether a call has failed because another program has a file open. It can succeed later."""
    code = getattr(error, "winerror", None) if IS_WINDOWS else error.errno
    paths = [os.fsdecode(name) for name in (error.filename, error.filename2) if isinstance(name, _PATH_TYPES)]
    return error.errno == errno.EBUSY or (code is not None and bool(paths) and is_held_code(code, paths))


def is_unsupported(error: OSError) -> bool:
    """Returns whether a call has failed because the file system lacks it."""
    # On Windows, `EINVAL` stands for every error that has no separate number.
    is_invalid = error.errno == errno.EINVAL and not IS_WINDOWS
    return is_invalid or error.errno in (errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP)


def is_litter(name: str) -> bool:
    """Returns whether a file is hidden, or one that file systems, file managers and editors create unasked."""
    return bool(_LITTER.fullmatch(name))


def use_utf8() -> None:
    """Makes the standard streams use UTF-8, as the rest of the command does. On Windows, pipes have another default."""
    if not IS_WINDOWS:
        return
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors=stream.errors, newline=None if stream is sys.stdin else "\n")


def interrupt_main_thread() -> None:
    """Acts like Ctrl-C. On Windows, a call that blocks only notices it when it returns."""
    if sys.platform == "win32":
        signal.raise_signal(signal.SIGINT)
    else:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)


def read_in_loop(
    loop: asyncio.AbstractEventLoop, source: _Readable, read: Callable[[], bytes], receive: Callable[[bytes], None]
) -> None:
    """Passes what `read` returns to `receive`, on the loop, whenever `source` has data.

    At the end of `source`, closes it and passes empty bytes.
    """

    def on_readable() -> None:
        data = read()
        if not data:
            loop.remove_reader(source.fileno())
            source.close()
        receive(data)

    def forward() -> None:
        # `RuntimeError` means that the loop is closed.
        with contextlib.suppress(RuntimeError):
            with contextlib.closing(source), contextlib.suppress(OSError):
                while data := read():
                    loop.call_soon_threadsafe(receive, data)
            loop.call_soon_threadsafe(receive, b"")

    try:
        loop.add_reader(source.fileno(), on_readable)
    except NotImplementedError:
        # The default loop on Windows cannot watch a descriptor.
        threading.Thread(target=forward, name="headwater-reader", daemon=True).start()


def start_python(arguments: list[Any], variables: dict[str, str], **options: Any) -> Popen[Any]:
    """Starts this interpreter with further environment variables. Ctrl-C and notebook interrupts do not reach it."""
    import subprocess

    program = sys.executable
    environment = {**os.environ, **variables}
    if sys.platform == "win32":
        # In a virtual environment, `sys.executable` only starts the interpreter, which then has another process id.
        environment["__PYVENV_LAUNCHER__"] = program
        program = getattr(sys, "_base_executable", program)
        options["creationflags"] = subprocess.CREATE_NEW_PROCESS_GROUP | subprocess.CREATE_NO_WINDOW
    return subprocess.Popen([program, *arguments], env=environment, start_new_session=True, **options)


if sys.platform == "win32":
    import ctypes
    import functools
    import msvcrt
    import winreg
    from ctypes import wintypes

    _kernel = ctypes.WinDLL("kernel32", use_last_error=True)
    for _function in (_kernel.CreateFileW, _kernel.CreateJobObjectW):
        _function.restype = wintypes.HANDLE
    _kernel.GetTickCount64.restype = ctypes.c_uint64

    def real_clock() -> float:
        return float(_kernel.GetTickCount64()) / 1000

    def open_shared(path: Path) -> BinaryIO:
        generic_read = 0x80000000
        share_all = 7
        open_existing = 3
        handle = _kernel.CreateFileW(str(path), wintypes.DWORD(generic_read), share_all, None, open_existing, 0, None)
        if handle == wintypes.HANDLE(-1).value:
            code = ctypes.get_last_error()
            raise OSError(None, ctypes.FormatError(code), str(path), code)
        return os.fdopen(msvcrt.open_osfhandle(handle, os.O_RDONLY | os.O_NOINHERIT), "rb")

    def read_at(descriptor: int, size: int, position: int) -> bytes:
        before = os.lseek(descriptor, 0, os.SEEK_CUR)
        try:
            os.lseek(descriptor, position, os.SEEK_SET)
            return os.read(descriptor, size)
        finally:
            os.lseek(descriptor, before, os.SEEK_SET)

    def volume_id(path: Path) -> int:
        # Python 3.12 returns more bits than earlier versions. Keep the old ones, so that an upgrade keeps the id.
        return path.stat().st_dev & 0xFFFFFFFF

    def machine_id() -> str:
        with winreg.OpenKey(winreg.HKEY_LOCAL_MACHINE, r"SOFTWARE\Microsoft\Cryptography") as key:
            return str(winreg.QueryValueEx(key, "MachineGuid")[0])

    @functools.cache
    def end_with_this_process() -> dict[str, Any]:
        # Children join the job of their parent. Its only handle closes when this process ends, which kills them.
        extended_limits = 9
        kill_on_close = 0x2000
        limits = (ctypes.c_uint32 * 36)(0, 0, 0, 0, kill_on_close)
        job = wintypes.HANDLE(_kernel.CreateJobObjectW(None, None))
        this = wintypes.HANDLE(-1)
        if not (
            _kernel.SetInformationJobObject(job, extended_limits, limits, ctypes.sizeof(limits))
            and _kernel.AssignProcessToJobObject(job, this)
        ):
            raise ctypes.WinError(ctypes.get_last_error())
        return {}

    def terminate(process: Popen[Any]) -> None:
        try:
            os.close(os.open(rf"\\.\pipe\headwater-stop-{process.pid}", os.O_WRONLY))
        except OSError:
            # It does not listen yet, or has been asked before. On Unix, a signal would then also end it at once.
            process.kill()

    def pause(process: Popen[Any]) -> bool:
        return not ctypes.WinDLL("ntdll").NtSuspendProcess(wintypes.HANDLE(vars(process)["_handle"]))

    def resume(process: Popen[Any]) -> None:
        ctypes.WinDLL("ntdll").NtResumeProcess(wintypes.HANDLE(vars(process)["_handle"]))

else:
    import time

    def real_clock() -> float:
        """Returns monotonic seconds for test tools. Unlike `time.monotonic`, it also runs under freezegun."""
        return time.clock_gettime(time.CLOCK_MONOTONIC)

    def open_shared(path: Path) -> BinaryIO:
        """Opens a file for reading. Other programs can still rename and delete it."""
        return path.open("rb")

    def read_at(descriptor: int, size: int, position: int) -> bytes:
        """Reads from a position, without changing the position of the file."""
        return os.pread(descriptor, size, position)

    def volume_id(path: Path) -> int:
        """Returns an id of the file system, which stays when another container mounts it."""
        return os.statvfs(path).f_fsid

    def machine_id() -> str:
        """Returns an id of this machine, or raises `OSError`."""
        return Path("/etc/machine-id").read_text()

    def end_with_this_process() -> dict[str, Any]:
        """Returns options for `start_python` with which the system kills the child if this process is killed.

        macOS cannot do that. Only for a process with one thread.
        """
        import ctypes

        if not IS_LINUX:
            return {"preexec_fn": None}
        set_parent_death_signal = 1
        prctl = ctypes.CDLL(None).prctl
        return {"preexec_fn": lambda: prctl(set_parent_death_signal, signal.SIGKILL)}

    def terminate(process: Popen[Any]) -> None:
        """Asks a `headwater` command to shut down cleanly."""
        process.terminate()

    def pause(process: Popen[Any]) -> bool:
        """Freezes a child that is not paused. Returns False if it has ended instead."""
        os.kill(process.pid, signal.SIGSTOP)
        # The signal is asynchronous, so without this wait the process could still answer a request.
        _, status = os.waitpid(process.pid, os.WUNTRACED)
        if not os.WIFSTOPPED(status):
            process.returncode = os.waitstatus_to_exitcode(status)
        return os.WIFSTOPPED(status)

    def resume(process: Popen[Any]) -> None:
        """Lets a paused child continue."""
        process.send_signal(signal.SIGCONT)


def sockets_by_ports() -> dict[tuple[int, int], str]:
    """Returns the names of this machine's TCP sockets by their local and remote port. Only on Linux."""
    sockets = {}
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        fields = line.split()
        inode = fields[9]
        # Closed connections stay in the list for a while, with the inode 0.
        if inode != "0":
            local_port = int(fields[1][-4:], 16)
            remote_port = int(fields[2][-4:], 16)
            sockets[local_port, remote_port] = f"socket:[{inode}]"
    return sockets


def open_files(pid: int) -> list[str]:
    """Returns the names of the files and sockets of a process. Only on Linux."""
    names = []
    # The process can close a file, or exit, at any time.
    with contextlib.suppress(OSError):
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(OSError):
                names.append(str(descriptor.readlink()))
    return names
