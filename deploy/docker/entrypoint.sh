#!/bin/bash
# Runs a command of Headwater, or another program.
set -eu
# The first process of a container only gets the signals that it handles.
trap 'exit 0' INT TERM

if [ "${1:-start}" = start ]; then exec /etc/kafka/docker/run "${@:2}"; fi
if [ "$1 ${2:-}" = "headwater start" ]; then exec env --block-signal=INT,TERM "$@"; fi
if type -P -- "$1" >/dev/null; then exec "$@"; fi
exec headwater "$@"
