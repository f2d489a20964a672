"""Compiles `.proto` text with Google's protoc."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory


def message_class(path: Path, text: str, name: str) -> Any:
    """Writes `text` to `path`, and returns the class of the message with this full name."""
    path.write_text(text)
    compiled = path.with_suffix(".bin")
    protoc = [sys.executable, "-m", "grpc_tools.protoc", "--include_imports"]
    subprocess.run([*protoc, f"-I{path.parent}", f"-o{compiled}", path], check=True)
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file:
        pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))
