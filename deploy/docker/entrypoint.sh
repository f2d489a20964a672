#!/bin/bash
# Runs a command of Headwater, or another program.
set -eu

if [ "${1:-start}" = start ]; then exec /etc/kafka/docker/run "${@:2}"; fi
if type -P -- "$1" >/dev/null; then exec "$@"; fi
exec headwater "$@"
