"""Pickling of the objects that Spark sends to its workers.

Pickle refers to classes by module name, so on an executor without this package, unpickling fails with a
`ModuleNotFoundError` deep inside Spark. Instead, these objects are pickled together with a small function that imports
the modules and reports clearly what is missing on which host.
"""

from __future__ import annotations

import pickle
import sys
from types import FunctionType
from typing import Any

from pyspark_headwater.quick_ack import send_delayed_acks


def _rebuild(module: str, name: str, state: bytes, planner: str) -> Any:
    # This package may be missing where this runs, so the function imports everything it needs itself.
    import importlib
    import os
    import pickle
    import socket
    import sys

    try:
        importlib.import_module("headwater")
        kind = getattr(importlib.import_module(module), name)
    except ImportError as error:
        os.environ["SPARK_HIDE_TRACEBACK"] = "1"
        raise RuntimeError(
            f"the Spark worker on {socket.gethostname()} runs {sys.executable}, which cannot import "
            f"{error.name or 'headwater'} ({error}), while the query was planned by {planner}\n"
            "hint: install headwater-spark on every executor, or set PYSPARK_PYTHON to an interpreter that has it "
            "before you create the session"
        ) from None
    instance = kind.__new__(kind)
    instance.__dict__.update(pickle.loads(state))
    instance._unpickled()
    return instance


# Spark uses cloudpickle, which pickles functions of `__main__` by value and those of importable modules by name.
_by_value = FunctionType(_rebuild.__code__, {"__builtins__": __builtins__}, "_rebuild")
_by_value.__module__ = "__main__"


class SentToWorkers:
    """Mixin for objects that Spark sends to executors: sources, readers and writers."""

    def _unpickled(self) -> None:
        send_delayed_acks()

    def __reduce__(self) -> tuple[Any, ...]:
        kind = type(self)
        # The state is pickled separately, so that its modules are not imported before `_rebuild` runs.
        return _by_value, (kind.__module__, kind.__qualname__, pickle.dumps(self.__dict__), sys.executable)
