#!/bin/bash
# Starts Docker's engine unless it answers already, and waits for it.
# Usage: start_docker.sh LOG
set -euo pipefail
log=$1
if docker info >/dev/null 2>&1; then exit 0; fi
echo "Docker's engine does not answer, so it is started"
setsid --fork dockerd >"$log" 2>&1 </dev/null
for _ in {1..90}; do
  if docker info >/dev/null 2>&1; then exit 0; fi
  sleep 1
done
tail -n 30 "$log"
docker info
