#!/usr/bin/env bash
# Installs Spark for the tests: its Kafka source from Maven, and the other Spark versions that the connector supports.
#
#   spark.sh jars                   fetch the jars of spark-sql-kafka, if missing
#   spark.sh versions               install the other Spark versions, if missing
#   spark.sh pytest VERSION ARG...  run pytest on another Spark version or on `sail`, which is installed if missing
#
# SPARK_CACHE (default .cache) keeps spark-jars/ and pyspark-VERSION/; PYTHON (default python) is the interpreter
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
SPARK_CACHE=${SPARK_CACHE:-$here/../../.cache}
PYTHON=${PYTHON:-python}
# tests/lake reads Iceberg tables with 4.1.
OTHER_SPARKS=(4.0.6 4.1.4)
# Sail rejects the client of Spark 4.3.
SAIL=(pysail==0.7.2 pyspark-client==4.2.1)

fetch_jars() { # only jars that pyspark lacks: a second slf4j or zstd would shadow Spark's
  [ -f "$SPARK_CACHE/spark-jars/.complete" ] && return 0
  mkdir -p "$SPARK_CACHE/spark-jars"
  mvn -q -B -f "$here/pom.xml" dependency:copy-dependencies \
    -DincludeArtifactIds=spark-sql-kafka-0-10_2.13,spark-token-provider-kafka-0-10_2.13,kafka-clients,commons-pool2 \
    -DoutputDirectory="$(cd "$SPARK_CACHE" && pwd)/spark-jars"
  touch "$SPARK_CACHE/spark-jars/.complete"
}

fetch_spark() { # VERSION: outside the environment, which can only have one pyspark
  [ -d "$SPARK_CACHE/pyspark-$1/pyspark" ] && return 0
  local new=$SPARK_CACHE/pyspark-$1.new
  rm -rf "$new"
  local packages=("pyspark==$1")
  [ "$1" != sail ] || packages=(--no-deps "${SAIL[@]}")
  "$PYTHON" -m pip install -q --no-compile --target "$new" "${packages[@]}"
  mv "$new" "$SPARK_CACHE/pyspark-$1"
}

fetch_sparks() { # at the same time, because pip compresses each into a wheel on one core
  local version process processes=() status=0
  for version in "${OTHER_SPARKS[@]}"; do fetch_spark "$version" & processes+=($!); done
  for process in "${processes[@]}"; do wait "$process" || status=$?; done
  return "$status"
}

run_pytest() { # VERSION ARG...
  fetch_spark "$1"
  local other=$SPARK_CACHE/pyspark-$1; shift
  other=$(cd "$other" && pwd)
  unset SPARK_HOME
  PYTHONPATH=$other${PYTHONPATH:+:$PYTHONPATH} exec "$PYTHON" -m pytest "$@"
}

case ${1:-} in
  jars) fetch_jars ;;
  versions) fetch_sparks ;;
  pytest) shift; run_pytest "$@" ;;
  *) awk 'NR > 1 && !/^#/ {exit} NR > 1 {sub(/^# ?/, ""); print}' "$0"; exit 2 ;;
esac
